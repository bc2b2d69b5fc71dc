"""The admission webhooks that let Kueue decide when a Job starts, and kube-scheduler where.

Kueue reserves room for each pod on a node, and would pin the pod there. But it knows nothing of volumes, pod affinity,
spread constraints and host ports, so a pinned pod may never start.
"""

import re
from collections.abc import Callable, Iterator
from urllib.parse import quote

from mlops_infra.common.json_types import Json
from mlops_infra.kube.fit import requests_of, reserved_nodes
from mlops_infra.kube.guarantees import PERSON, WORKLOAD
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import GROUPS, Api, path_of
from mlops_infra.pod.contract.names import CACHE_CLAIM, RUNS_CLAIM, TOOLS_CLAIM

KUEUE = f"/apis/{GROUPS['workloads']}"
GATE = "kueue.x-k8s.io/topology"
"""The scheduling gate that Kueue replaces with a node selector."""
UNPINNED = "mlops-infra/unpinned"
"""An annotation on the pods that have passed `unpin`."""
QUEUED_CLASS = "mlops-queued"
"""The priority class that exempts the pods of a team's queued Job from the quota of what is not queued."""
Getter = Callable[[str], Json | None]
"""Returns the object at a path of the API, if there is one."""
_ON_EVERY_NODE = (CACHE_CLAIM, RUNS_CLAIM, TOOLS_CLAIM)
"""The claims of every run. Reading them would only delay its start."""
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def unpin(api: Api, namespace: str, pod: Json) -> list[Json]:
    """Returns the JSON patch that makes a new pod prefer the nodes reserved for its Job, instead of requiring one."""
    spec, notes = pod["spec"], pod["metadata"].get("annotations", {})
    gates = spec.get("schedulingGates", [])
    # A Job that asks Kueue for a topology itself has another annotation, and is pinned.
    if {"name": GATE} not in gates or "kueue.x-k8s.io/podset-unconstrained-topology" not in notes:
        return []
    name = quote(notes[WORKLOAD], safe="")
    workload = api.get(f"{KUEUE}/namespaces/{namespace}/workloads/{name}")
    nodes = [node for _, node in sorted(reserved_nodes(Object(workload or {})))]
    affinity = spec.get("affinity", {})
    # Kueue fills all nodes but one. The second term has kube-scheduler do the same, so that both see the same room.
    for group in filter(None, (nodes, nodes[1:])):
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": group}]}
        affinity.setdefault("nodeAffinity", {}).setdefault(_PREFERRED, []).append({"weight": 100, "preference": term})
    return [
        _set("/spec/schedulingGates", [gate for gate in gates if gate["name"] != GATE]),
        _set("/spec/affinity", affinity),
        _set("/metadata/annotations", notes | {UNPINNED: "true"}),
    ]


def request_limits(_: Api, __: str, job: Json) -> list[Json]:
    """Returns the JSON patch that has a new Job request each resource for which it has only a limit, as its pods will.

    After a restart Kueue counts only the requests of running Jobs, and would give their GPUs out again.
    """
    spec, patch = job["spec"]["template"]["spec"], []
    for kind in ("initContainers", "containers"):
        for index, container in enumerate(spec.get(kind) or ()):
            limits, requests = (container.get("resources", {}).get(key) or {} for key in ("limits", "requests"))
            if limits.keys() - requests.keys():
                patch.append(_set(f"/spec/template/spec/{kind}/{index}/resources/requests", limits | requests))
    return patch


def prepare_job(job: Json, user: str, settings: Json) -> list[Json]:
    """Returns the JSON patch that notes who has created a Job with GPUs, and lets it return borrowed ones in time."""
    template = job["spec"]["template"]
    if not any(name.startswith("nvidia.com/") for name in requests_of(Object(template))):
        return []
    metadata, granted = template.get("metadata") or {}, re.fullmatch(r"([^:]+):[0-9a-f]{8}", user)
    notes = metadata.get("annotations", {})
    # A CronJob and a restore create Jobs for somebody else.
    person = granted[1] if granted else notes.get(PERSON) or user.rpartition(":")[2]
    patch = [_set("/spec/template/metadata", metadata | {"annotations": notes | {PERSON: person}})]
    if (grace := settings["grace"]) and template["spec"].get("terminationGracePeriodSeconds", 0) > grace:
        patch.append(_set("/spec/template/spec/terminationGracePeriodSeconds", grace))
    if job["metadata"].get("namespace") in settings["guarantees"]:
        patch.append(_set("/spec/template/spec/priorityClassName", QUEUED_CLASS))
    return patch


def complete(api: Api, namespace: str, workload: Json) -> list[Json]:
    """Returns the JSON patch that adds to the new pod sets of a Workload what Kueue needs to find room.

    That is the nodes that their volumes allow, and a request if they have none. The Job and its pods are not changed.
    """
    patch = []
    for index, pods in enumerate(workload["spec"]["podSets"]):
        spec = pods["template"]["spec"]
        affinity = spec.get("affinity", {})
        for terms in node_terms(api.get, namespace, spec):
            required = affinity.setdefault("nodeAffinity", {}).setdefault(_REQUIRED, {"nodeSelectorTerms": [{}]})
            # Terms are alternatives, and a node has to meet one of each list.
            required["nodeSelectorTerms"] = [
                {key: own.get(key, []) + term.get(key, []) for key in own | term}
                for own in required["nodeSelectorTerms"]
                for term in terms
            ]
        if affinity:
            patch.append(_set(f"/spec/podSets/{index}/template/spec/affinity", affinity))
        sizes = (container.get("resources", {}).get("requests", {}) for container in spec["containers"])
        if all(size.get(name, "0") == "0" for size in sizes for name in ("cpu", "memory")):
            # Kueue looks for nodes only if a request has a quota, and crashes at its start over a running Job that has
            # no request at all. It does not compare the overhead with the Job.
            overhead = spec.get("overhead", {}) | {"memory": "1"}
            patch.append(_set(f"/spec/podSets/{index}/template/spec/overhead", overhead))
    return patch


def has_moved(get: Getter, workload: Json) -> bool:
    """Whether a volume of a Workload is on other nodes than when `complete` saw it."""
    for spec in (pods["template"]["spec"] for pods in workload["spec"]["podSets"]):
        required = spec.get("affinity", {}).get("nodeAffinity", {}).get(_REQUIRED, {}).get("nodeSelectorTerms", [{}])
        for terms in node_terms(get, workload["metadata"]["namespace"], spec):
            if not all(any(_includes(own, term) for term in terms) for own in required):
                return True
    return False


def _includes(term: Json, other: Json) -> bool:
    return all(rule in term.get(key, ()) for key, rules in other.items() for rule in rules)


def node_terms(get: Getter, namespace: str, spec: Json) -> Iterator[list[Json]]:
    """Yields the node selector terms of a pod's `nodeName`, and of each of its bound volumes."""
    if name := spec.get("nodeName"):
        yield [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}]
    for source in filter(None, (volume.get("persistentVolumeClaim") for volume in spec.get("volumes", ()))):
        if source["claimName"] in _ON_EVERY_NODE:
            continue
        claim = get(path_of(namespace, f"persistentvolumeclaims/{quote(source['claimName'], safe='')}"))
        if not claim or not claim["spec"].get("volumeName"):
            continue
        volume = get(f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")
        if volume and "nodeAffinity" in volume["spec"]:
            yield volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]


def _set(path: str, value: object) -> Json:
    return {"op": "add", "path": path, "value": value}
