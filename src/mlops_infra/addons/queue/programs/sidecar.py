"""Kueue's sidecar: serves the webhooks, and tells Kueue of freed room, moved volumes and failed indexes.

Beside the replica that leads, it also runs gpu_watch.py, pauses.py and orphans.py.

The arguments are the port, the directory of Kueue's certificate, and the name of the root Cohort.
"""

import itertools
import json
import logging
import socket
import sys
import threading
import time
from functools import cache
from pathlib import Path
from urllib.parse import quote

from mlops_infra.addons.queue.programs.gpu_watch import GpuWatch
from mlops_infra.addons.queue.programs.orphans import end_orphans
from mlops_infra.addons.queue.programs.pauses import pause_and_resume
from mlops_infra.addons.queue.programs.placement import KUEUE, has_moved
from mlops_infra.addons.queue.programs.webhooks import WebhookServer
from mlops_infra.common.json_types import Json
from mlops_infra.kube.guarantees import WORKLOAD, workload_of
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api, path_of
from mlops_infra.pod.common.informer import Informer
from mlops_infra.pod.common.metrics import MetricsHandler, MetricsServer, as_text
from mlops_infra.pod.common.sigterm import exit_at_sigterm
from mlops_infra.pod.common.web import RequestError

SETTINGS = Path("/etc/kueue/settings.json")
_UNFINISHED = "status.phase!=Succeeded,status.phase!=Failed"
_OTHER_PODS = f"/api/v1/pods?fieldSelector={_UNFINISHED}&labelSelector=%21kueue.x-k8s.io/podset"
"""The pods outside the queue that hold room. A watch reports one that ends as deleted."""
_ASKED_FOR_CERTIFICATE = "mlops-infra.io/asked-for-certificate"
_WATCH_SECONDS = 4
_ROUNDS_PER_CHECK = 5
"""A check reads the volumes of each waiting Job."""
log = logging.getLogger("sidecar")


def retry_if_freed(api: Api, cohort: str, since: str) -> str:
    """Has Kueue consider the waiting Jobs again if a pod outside the queue has ended after the resource version
    `since`, or if that is unknown. Returns the version for the next call.

    Kueue 0.17 does not do so itself. Retrying at intervals would starve the end of a long queue, because each retry
    begins at its head.
    """
    # Read first, so that the calls overlap: the second retry comes when Kueue has certainly seen the pod end.
    now = api.call("GET", f"{_OTHER_PODS}&limit=1")["metadata"]["resourceVersion"]
    if not since or watch(api, since) & {"DELETED", "ERROR"}:
        # Any change of a Cohort's spec causes a retry, and the weight of a root Cohort has no other effect.
        weight = {"weight": str(int(time.time()) % 10**6 + 1)}
        api.patch(f"{KUEUE}/cohorts/{cohort}", {"spec": {"fairSharing": weight}})
    return str(now)


def follow_volumes(api: Api, workloads: list[Json]) -> None:
    """Deletes the Workload of each waiting Job whose volume has moved. Kueue creates a new one."""
    get = cache(api.get)  # All runs of a team have the same volumes.
    for workload in workloads:
        meta, status = workload["metadata"], workload.get("status", {})
        has_ended = any(condition["type"] == "Finished" for condition in status.get("conditions", ()))
        waits = "admission" not in status and not has_ended and workload["spec"].get("active", True)
        if waits and meta.get("ownerReferences") and has_moved(get, workload):
            unchanged = {"preconditions": {"resourceVersion": meta["resourceVersion"]}}
            api.delete(f"{KUEUE}/namespaces/{meta['namespace']}/workloads/{meta['name']}", unchanged)


def mark_started(api: Api, workloads: list[Json]) -> None:
    """Ends the start timeout of the Jobs in which an index has failed for good.

    Kueue waits until a pod of each index is ready or has succeeded. It would stop the healthy ones for that.
    """
    for workload in workloads:
        meta, conditions = workload["metadata"], workload.get("status", {}).get("conditions", [])
        holds = {condition["type"] for condition in conditions if condition["status"] == "True"}
        starting = [
            condition
            for condition in conditions
            if (condition["type"], condition["reason"]) == ("PodsReady", "WaitForStart")
        ]
        if not starting or "Admitted" not in holds or "Finished" in holds:
            continue
        owners = meta.get("ownerReferences", ())
        jobs = (api.get(path_of(meta["namespace"], f"jobs/{owner['name']}")) for owner in owners)
        if any(job and job["status"].get("failedIndexes") for job in jobs):
            recovering = starting[0] | {"reason": "WaitForRecovery"}
            conditions = [recovering if condition is starting[0] else condition for condition in conditions]
            changes = {"metadata": {"resourceVersion": meta["resourceVersion"]}, "status": {"conditions": conditions}}
            api.patch(path_of(meta["namespace"], f"workloads/{meta['name']}/status"), changes)


def watch(api: Api, since: str) -> set[str]:
    """Returns the types of the events of the pods outside the queue, from this version to a few seconds from now."""
    path = f"{_OTHER_PODS}&watch=true&resourceVersion={since}&timeoutSeconds={_WATCH_SECONDS}"
    return {change["type"] for change in api.changes(path, timeout=15)}


def without_managed_fields(item: Json) -> Json:
    """They take much of an object's memory, and nothing here reads them."""
    item["metadata"].pop("managedFields", None)
    return item


def with_those_of_pods(api: Api, known: list[Json], pods: list[Object]) -> list[Object]:
    """Returns the known Workloads, and those of these pods that the watch has not delivered yet.

    A pod without its Workload would count as outside the queue.
    """
    workloads = [Object(workload) for workload in known]
    names = {workload.full_name for workload in workloads}
    for pod in pods:
        if WORKLOAD in pod.annotations and workload_of(pod) not in names:
            names.add(workload_of(pod))
            if late := api.get(path_of(pod.namespace, f"workloads/{quote(pod.annotations[WORKLOAD], safe='')}")):
                workloads.append(Object(late))
    return workloads


def check_queue(api: Api, gpus: GpuWatch, all_workloads: Informer[Json], all_pods: Informer[Json]) -> None:
    """One round of the work beside the replica that leads."""
    pods = [Object(pod) for pod in all_pods.current()]
    workloads = with_those_of_pods(api, all_workloads.current(), pods)
    gpus.watch(api, workloads, pods)
    pause_and_resume(api, workloads, pods)
    end_orphans(api, workloads, pods)


def watch_gpus(api: Api, gpus: GpuWatch, all_workloads: Informer[Json]) -> None:
    all_pods = Informer(api, "/api/v1/pods", without_managed_fields, fieldSelector=_UNFINISHED)
    all_pods.start()
    while True:
        start = time.thread_time()
        try:
            lease = api.get("/apis/coordination.k8s.io/v1/namespaces/kueue-system/leases/kueue.x-k8s.io")
            if lease and lease["spec"].get("holderIdentity", "").startswith(f"{socket.gethostname()}_"):
                check_queue(api, gpus, all_workloads, all_pods)
            else:
                gpus.idle.gauges = {}
        except RequestError as error:
            log.warning("%s", error)
        except Exception:  # One odd object must not take the webhooks down.
            log.exception("the GPUs were not checked")
        # Long lists are checked less often.
        time.sleep(min(max(_WATCH_SECONDS, 20 * (time.thread_time() - start)), 10))


def hasten_certificate(api: Api, certificates: Path) -> None:
    """Changes this pod until the certificate that Kueue writes to its Secret at the first start is mounted.

    The kubelet refreshes the volumes of a changed pod at once, and those of others only after up to two minutes.
    """
    path = path_of("kueue-system", f"pods/{socket.gethostname()}")
    while not (certificates / "tls.crt").exists():
        try:
            api.patch(path, {"metadata": {"annotations": {_ASKED_FOR_CERTIFICATE: str(int(time.time()))}}})
        except RequestError as error:
            log.warning("%s", error)
        time.sleep(_WATCH_SECONDS)


class _Metrics(MetricsHandler):
    timeout = 30
    logs_errors = True


def main(port: str, certificates: str, cohort: str) -> None:
    logging.basicConfig(format="%(asctime)s %(message)s")
    exit_at_sigterm()
    api, settings = Api(), json.loads(SETTINGS.read_text("utf-8"))
    gpus = GpuWatch(settings)
    MetricsServer(settings["metrics_port"], lambda _: as_text(gpus.samples), _Metrics).serve_in_background()
    webhooks = WebhookServer(int(port), Path(certificates), api, settings)
    threading.Thread(target=webhooks.serve_forever, daemon=True).start()
    hasten_certificate(api, Path(certificates))
    all_workloads = Informer(api, f"{KUEUE}/workloads", without_managed_fields)
    all_workloads.start()
    threading.Thread(target=watch_gpus, args=(api, gpus, all_workloads), daemon=True).start()
    since = ""
    for turn in itertools.count():
        try:
            since = retry_if_freed(api, cohort, since)
            if turn % _ROUNDS_PER_CHECK == 0:
                workloads = all_workloads.current()
                mark_started(api, workloads)
                follow_volumes(api, workloads)
        except RequestError as error:
            log.warning("%s", error)
            since = ""
            time.sleep(_WATCH_SECONDS)


if __name__ == "__main__":
    main(*sys.argv[1:])
