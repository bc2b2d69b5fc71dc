"""What CloudNativePG leaves to a person: a primary with a full disk, and a replica that cannot catch up.

The keeper promotes nothing. It deletes the primary's pod, and the operator chooses a successor that has all commits.
Each instance is asked through its metrics, which include the queries of addons/ml/database.py.
"""

import json
import re
import time
from dataclasses import dataclass

from mlops_infra.addons.ml.programs.keeper.nodes import heartbeats
from mlops_infra.addons.ml.programs.keeper.objects import is_ready, path_of
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError, address, request
from mlops_infra.pod.contract.jobs import conditions

CLUSTER = path_of("clusters/postgres")
BEHIND = "mlops-infra/behind"
"""The label of a replica that does not stream. The replicas' disruption budget does not count it."""
MISSING = "mlops-infra/missing-replicas"
"""The annotation of a replica that streams while others do not."""
UNRECOVERABLE = "alpha.cnpg.io/unrecoverable"
"""With this annotation the operator replaces a replica and its volume."""
NO_SPACE_FOR_WAL = 4
"""The exit code of an instance. While a pod has it, the operator does nothing."""
DISK_FULL = re.compile(r'^cnpg_errors_total\{[^=]*="keeper_space .*SQLSTATE 53100', re.MULTILINE)
INTERVAL = 5
RUNNING_TIMEOUT, STOPPED_TIMEOUT = 120, 900
"""Seconds without progress after which a replica is rebuilt: if its PostgreSQL runs, and if it does not start."""


@dataclass(frozen=True)
class Instance:
    """A pod, and what its PostgreSQL has said. None stands for unknown."""

    pod: Json
    has_space: bool | None
    replayed: str | None
    """The position of a replica in the WAL."""
    streams_to: frozenset[str] | None
    """The replicas of a primary."""

    @property
    def name(self) -> str:
        return str(self.pod["metadata"]["name"])

    @property
    def is_good(self) -> bool:
        return is_ready(self.pod) and self.has_space is True


def watch(api: Api, settings: Json, memory: Json) -> None:
    if time.monotonic() < memory.get("next", 0):
        return
    memory["next"] = time.monotonic() + INTERVAL
    # What is not confirmed in this round starts again.
    was_full, stuck = memory.pop("full", None), memory.pop("stuck", {})
    cluster = api.get(CLUSTER)
    if cluster is None or not is_settled(cluster):
        return
    listed = api.items(path_of("pods"), "cnpg.io/cluster=postgres,cnpg.io/podRole=instance")
    pods = {pod["metadata"]["name"]: pod for pod in listed if not pod["metadata"].get("deletionTimestamp")}
    if cluster["status"]["currentPrimary"] not in pods:
        return
    primary = examine(pods.pop(cluster["status"]["currentPrimary"]))
    is_complete = len(pods) == settings["replicas"] - 1
    if primary.streams_to is not None:
        label(api, primary, pods)
        refresh_budget(api, [pods[name] for name in primary.streams_to & pods.keys()], settings["replicas"] - 1)
    if primary.has_space is False:
        memory["full"] = primary.pod["metadata"]["uid"]
        if was_full == memory["full"] and is_complete and not is_fenced(cluster):
            step_down(api, primary, [examine(pod) for pod in pods.values()])
    elif primary.is_good and primary.streams_to and not is_fenced(cluster):
        behind = pods.keys() - primary.streams_to
        if is_complete and not behind:
            return
        replicas = [examine(pod) for pod in pods.values()]
        others = [replica for replica in replicas if replica.name not in behind]
        if not others or not all(replica.is_good for replica in others):
            return
        if not is_complete:
            retry_failed_copy(api, {pod["metadata"]["name"] for pod in listed})
        for replica in replicas:
            if replica.name in behind:
                memory["stuck"] = rebuild_if_stuck(api, replica, stuck, memory)


def is_settled(cluster: Json) -> bool:
    """Whether the cluster has a primary, and no failover or switchover is in progress."""
    status = cluster.get("status", {})
    return bool(status.get("currentPrimary")) and status["currentPrimary"] == status.get("targetPrimary")


def is_fenced(cluster: Json) -> bool:
    """Whether a person has stopped an instance or the operator, to work on the database.

    From 1.31 on the operator itself fences a replica that has diverged from the primary. That one has to be rebuilt.
    """
    notes: dict[str, str] = cluster["metadata"].get("annotations", {})
    fenced = set(json.loads(notes.get("cnpg.io/fencedInstances", "[]")))
    diverged = set(cluster["status"].get("divergedInstances", ()))
    return bool(fenced - diverged) or notes.get("cnpg.io/reconciliationLoop") == "disabled"


def examine(pod: Json) -> Instance:
    said, has_space = metrics_of(pod), None
    if re.search(r"^cnpg_keeper_space_written ", said, re.MULTILINE):
        has_space = True
    elif DISK_FULL.search(said) or has_ended_full(pod):
        has_space = False
    state = re.search(r'^cnpg_keeper_wal_replayed\{role="(\w+)",streams_to="(.*)"\} (\S+)', said, re.MULTILINE)
    role, streams_to, replayed = state.groups() if state else ("", "", "")
    return Instance(
        pod,
        has_space,
        replayed if role == "replica" else None,
        frozenset(streams_to.split()) if role == "primary" else None,
    )


def metrics_of(pod: Json) -> str:
    """Returns the metrics of an instance, which are empty if its pod does not answer."""
    host = pod["status"].get("podIP")
    if not host:
        return ""
    try:
        return request("GET", f"http://{address(host, 9187)}/metrics").decode()
    except RequestError:
        return ""


def has_ended_full(pod: Json) -> bool:
    stopped = (container for container in pod["status"].get("containerStatuses", ()) if not container["ready"])
    ends = (container.get(state, {}).get("terminated", {}) for container in stopped for state in ("state", "lastState"))
    return any(end.get("exitCode") == NO_SPACE_FOR_WAL for end in ends)


def label(api: Api, primary: Instance, replicas: dict[str, Json]) -> None:
    """Marks the replicas that do not stream. While none streams, none is marked: the last one has to be protected."""
    for name, pod in {primary.name: primary.pod, **replicas}.items():
        is_marked = BEHIND in pod["metadata"]["labels"]
        if name == primary.name or name in (primary.streams_to or ()):
            if is_marked:
                change(api, pod, labels={BEHIND: None}, annotations={UNRECOVERABLE: None})
        elif primary.streams_to and not is_marked:
            change(api, pod, labels={BEHIND: "true"})


def refresh_budget(api: Api, streaming: list[Json], wanted: int) -> None:
    """Has Kubernetes count the replicas of the budget again. It does so only when a pod changes that is still in it."""
    missing = str(wanted - len(streaming)) if len(streaming) < wanted else None
    for pod in streaming:
        if pod["metadata"].get("annotations", {}).get(MISSING) != missing:
            change(api, pod, annotations={MISSING: missing})


def change(api: Api, pod: Json, **metadata: Json) -> None:
    """Patches this pod, and not a later one with its name."""
    api.patch(path_of(f"pods/{pod['metadata']['name']}"), {"metadata": {"uid": pod["metadata"]["uid"], **metadata}})


def step_down(api: Api, primary: Instance, replicas: list[Instance]) -> None:
    """Starts a failover. The operator promotes a replica only if it can compare all of them."""
    if all(replica.is_good and replica.replayed is not None for replica in replicas):
        options = {"preconditions": {"uid": primary.pod["metadata"]["uid"]}, "gracePeriodSeconds": 15}
        api.delete(path_of(f"pods/{primary.name}"), options)
        print(f"postgres: the disk of the primary {primary.name} is full, so its pod is deleted", flush=True)


def rebuild_if_stuck(api: Api, replica: Instance, stuck: Json, memory: Json) -> Json:
    """Has the operator replace a replica that makes no progress. Returns since when it has been in its state.

    A new copy would not help a replica whose node is down, or whose disk is full.
    """
    pod = replica.pod
    if replica.replayed is not None and replica.has_space:
        timeout = RUNNING_TIMEOUT
    elif pod["status"].get("phase") == "Running" and not is_ready(pod) and replica.has_space is None:
        timeout = STOPPED_TIMEOUT
    else:
        return {}
    if not heartbeats(api, memory).get(pod["spec"]["nodeName"]):
        return {}
    state, now = f"{pod['metadata']['uid']} {replica.replayed}", time.monotonic()
    since = stuck.get(state, now)
    if now - since >= timeout and UNRECOVERABLE not in pod["metadata"].get("annotations", {}):
        change(api, pod, annotations={UNRECOVERABLE: "true"})
        print(f"postgres: {replica.name} has made no progress for {timeout} s, so it is rebuilt", flush=True)
    return {state: since}


def retry_failed_copy(api: Api, instances: set[str]) -> None:
    """Deletes a failed Job for a new replica with its unfinished volume. The operator would wait for it for ever.

    From 1.31 on an init container makes the copy, and the kubelet starts that again.
    """
    for job in api.items(path_of("jobs"), "cnpg.io/cluster=postgres,cnpg.io/jobRole=join"):
        name = job["metadata"]["labels"]["cnpg.io/instanceName"]
        if "Failed" not in conditions(job) or name in instances:
            continue
        path = path_of(f"persistentvolumeclaims/{name}")
        if claim := api.get(path):
            if claim["metadata"]["annotations"].get("cnpg.io/pvcStatus") != "initializing":
                continue
            api.delete(path, {"preconditions": {"uid": claim["metadata"]["uid"]}})
        api.delete(path_of(f"jobs/{job['metadata']['name']}"), {"propagationPolicy": "Background"})
        print(f"postgres: the copy for {name} has failed, so it starts again", flush=True)
