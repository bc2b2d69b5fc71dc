"""Kueue's sidecar: serves placement.py's webhooks, and tells Kueue of freed room, moved volumes and failed indexes.
Beside the replica that leads, it also runs teams.py, usage.py and pauses.py.

Arguments: the port, the directory of Kueue's certificate, and the name of the root Cohort.
"""

import base64
import itertools
import json
import logging
import os
import signal
import socket
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from kube import ACCOUNT, Api, Object, RequestError, address, request
from pauses import pause_and_resume
from placement import KUEUE, complete, has_moved, prepare_job, request_limits, unpin
from teams import Teams
from usage import Usage

from mlops_infra.kube.objects import Object as View

WEBHOOKS = {"jobs": request_limits, "pods": unpin, "workloads": complete}
_PODS = "/api/v1/pods?fieldSelector=status.phase!=Succeeded,status.phase!=Failed"
_OTHER_PODS = f"{_PODS}&labelSelector=%21kueue.x-k8s.io/podset"
"""The pods outside the queue that hold room. A watch reports one that ends as deleted."""
_WATCH_SECONDS = 4
_ROUNDS_PER_LIST = 5
"""Finished Workloads are listed too, so the list can be long."""
log = logging.getLogger("sidecar")


def review(api: Api, asked: Object, settings: Object) -> Object:
    """The response to the request of an AdmissionReview."""
    try:
        patch = WEBHOOKS[asked["resource"]["resource"]](api, asked["namespace"], asked["object"])
    except RequestError as error:
        # The Job controller and Kueue try again.
        return {"uid": asked["uid"], "allowed": False, "status": {"code": 500, "message": str(error)}}
    if asked["resource"]["resource"] == "jobs":
        patch += prepare_job(asked["object"], asked["userInfo"]["username"], settings)
    encoded = base64.b64encode(json.dumps(patch).encode()).decode()
    return {"uid": asked["uid"], "allowed": True, "patchType": "JSONPatch", "patch": encoded}


def retry_if_freed(api: Api, cohort: str, since: str) -> str:
    """Has Kueue consider the waiting Jobs again if a pod outside the queue has ended after the resource version
    `since`, or if that is unknown. Returns the version for the next call.

    Kueue 0.17 does not do so itself. Retrying at intervals would starve the end of a long queue, because each retry
    begins at its head.
    """
    # Read first, so that the calls overlap: the second retry comes when Kueue has certainly seen the pod end.
    now = api.call("GET", f"{_OTHER_PODS}&limit=1")["metadata"]["resourceVersion"]
    if not since or watch(since) & {"DELETED", "ERROR"}:
        # Any change of a Cohort's spec causes a retry, and the weight of a root Cohort has no other effect.
        weight = {"weight": str(int(time.time()) % 10**6 + 1)}
        api.patch(f"{KUEUE}/cohorts/{cohort}", {"spec": {"fairSharing": weight}})
    return str(now)


def follow_volumes(api: Api, workloads: list[Object]) -> None:
    """Deletes the Workload of each waiting Job whose volume has moved. Kueue creates a new one."""
    for workload in workloads:
        meta, status = workload["metadata"], workload.get("status", {})
        has_ended = any(one["type"] == "Finished" for one in status.get("conditions", ()))
        waits = "admission" not in status and not has_ended and workload["spec"].get("active", True)
        if waits and meta.get("ownerReferences") and has_moved(api, workload):
            unchanged = {"preconditions": {"resourceVersion": meta["resourceVersion"]}}
            api.delete(f"{KUEUE}/namespaces/{meta['namespace']}/workloads/{meta['name']}", unchanged)


def mark_started(api: Api, workloads: list[Object]) -> None:
    """Ends the start timeout of the Jobs in which an index has failed for good.

    Kueue waits until a pod of each index is ready or has succeeded. It would stop the healthy ones for that.
    """
    for workload in workloads:
        meta, conditions = workload["metadata"], workload.get("status", {}).get("conditions", [])
        holds = {one["type"] for one in conditions if one["status"] == "True"}
        starting = [one for one in conditions if (one["type"], one["reason"]) == ("PodsReady", "WaitForStart")]
        if not starting or "Admitted" not in holds or "Finished" in holds:
            continue
        inside = f"namespaces/{meta['namespace']}"
        jobs = (api.get(f"/apis/batch/v1/{inside}/jobs/{one['name']}") for one in meta.get("ownerReferences", ()))
        if any(job and job["status"].get("failedIndexes") for job in jobs):
            starting[0]["reason"] = "WaitForRecovery"
            changes = {"metadata": {"resourceVersion": meta["resourceVersion"]}, "status": {"conditions": conditions}}
            api.patch(f"{KUEUE}/{inside}/workloads/{meta['name']}/status", changes)


def watch(since: str) -> set[str]:
    """The types of the events of the pods outside the queue, from this resource version to a few seconds from now."""
    server = address(os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"])
    url = f"https://{server}{_OTHER_PODS}&watch=true&resourceVersion={since}&timeoutSeconds={_WATCH_SECONDS}"
    headers = {
        "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
        "Accept": "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
    }
    return {json.loads(line)["type"] for line in request("GET", url, headers=headers, timeout=15).splitlines()}


def watch_gpus(teams: Teams, usage: Usage) -> None:
    api = Api()
    while True:
        start = time.thread_time()
        try:
            lease = api.get("/apis/coordination.k8s.io/v1/namespaces/kueue-system/leases/kueue.x-k8s.io")
            if lease and lease["spec"].get("holderIdentity", "").startswith(f"{socket.gethostname()}_"):
                # The pods first: one whose Workload is not listed counts as outside the queue.
                pods = [View(one) for one in api.call("GET", _PODS)["items"]]
                workloads = [View(one) for one in api.items(f"{KUEUE}/workloads")]
                teams.watch(api, workloads, pods)
                usage.watch(api, pods)
                pause_and_resume(api, workloads, pods)
        except RequestError as error:
            log.warning("%s", error)
        except Exception:  # One odd object must not take the webhooks down.
            log.exception("the GPUs were not checked")
        # Long lists are read less often.
        time.sleep(min(max(_WATCH_SECONDS, 20 * (time.thread_time() - start)), 10))


class Handler(BaseHTTPRequestHandler):
    timeout = 30

    def do_GET(self) -> None:
        self._answer({})

    def do_POST(self) -> None:
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._answer(
            {
                "apiVersion": asked["apiVersion"],
                "kind": asked["kind"],
                "response": review(Api(), asked["request"], self.server.settings),
            }
        )

    def _answer(self, document: Object) -> None:
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, *_: object, **__: object) -> None:
        """Only errors are logged."""


class Metrics(BaseHTTPRequestHandler):
    timeout, log_request = Handler.timeout, Handler.log_request

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write("".join(f"{name} {value}\n" for name, value in [*self.server.usage.totals.items()]).encode())


class Server(ThreadingHTTPServer):
    address_family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
    # The Job controller creates up to 500 pods at once.
    request_queue_size = 512

    def __init__(self, port: int, certificates: Path, settings: Object) -> None:
        super().__init__(("", port), Handler)
        self.certificates, self.settings = certificates, settings

    def finish_request(self, connection: Any, client_address: Any) -> None:
        # Read for each connection: Kueue writes the certificate after the pod has started, and renews it.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        connection.settimeout(Handler.timeout)
        try:
            context.load_cert_chain(self.certificates / "tls.crt", self.certificates / "tls.key")
            with context.wrap_socket(connection, server_side=True) as secured:
                super().finish_request(secured, client_address)
        except OSError as error:
            log.warning("a request from %s failed: %s", client_address[0], error)


def main(port: str, certificates: str, cohort: str) -> None:
    logging.basicConfig(format="%(asctime)s %(message)s")
    # Process 1 ignores signals that it does not handle.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    settings = json.loads(Path(__file__).with_name("settings.json").read_text())
    metrics = ThreadingHTTPServer(("", settings["metrics_port"]), Metrics)
    metrics.usage = Usage(settings)
    for server in (Server(int(port), Path(certificates), settings), metrics):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    threading.Thread(target=watch_gpus, args=(Teams(settings), metrics.usage), daemon=True).start()
    since = ""
    for turn in itertools.count():
        try:
            since = retry_if_freed(Api(), cohort, since)
            if turn % _ROUNDS_PER_LIST == 0:
                workloads = Api().items(f"{KUEUE}/workloads")
                mark_started(Api(), workloads)
                follow_volumes(Api(), workloads)
        except RequestError as error:
            log.warning("%s", error)
            since = ""
            time.sleep(_WATCH_SECONDS)


if __name__ == "__main__":
    main(*sys.argv[1:])
