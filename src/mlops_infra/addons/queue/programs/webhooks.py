"""The HTTPS server of the admission webhooks, whose decisions are in placement.py."""

import base64
import json
import logging
import socket
import ssl
from collections.abc import Callable
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Any

from mlops_infra.addons.queue.programs.placement import complete, prepare_job, request_limits, unpin
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.metrics import QuietHandler
from mlops_infra.pod.common.web import RequestError

WEBHOOKS: dict[str, Callable[[Api, str, Json], list[Json]]] = {
    "jobs": request_limits,
    "pods": unpin,
    "workloads": complete,
}
log = logging.getLogger("sidecar")


def review(api: Api, asked: Json, settings: Json) -> Json:
    """Returns the response to the request of an AdmissionReview."""
    try:
        patch = WEBHOOKS[asked["resource"]["resource"]](api, asked["namespace"], asked["object"])
    except RequestError as error:
        # The Job controller and Kueue try again.
        return {"uid": asked["uid"], "allowed": False, "status": {"code": 500, "message": str(error)}}
    if asked["resource"]["resource"] == "jobs":
        patch += prepare_job(asked["object"], asked["userInfo"]["username"], settings)
    encoded = base64.b64encode(json.dumps(patch).encode()).decode()
    return {"uid": asked["uid"], "allowed": True, "patchType": "JSONPatch", "patch": encoded}


class WebhookServer(ThreadingHTTPServer):
    address_family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
    # The Job controller creates up to 500 pods at once.
    request_queue_size = 512

    def __init__(self, port: int, certificates: Path, api: Api, settings: Json) -> None:
        super().__init__(("", port), _Handler)
        self.certificates, self.api, self.settings = certificates, api, settings

    def finish_request(self, request: Any, client_address: Any) -> None:
        # Read for each connection: Kueue writes the certificate after the pod has started, and renews it.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        request.settimeout(_Handler.timeout)
        try:
            context.load_cert_chain(self.certificates / "tls.crt", self.certificates / "tls.key")
            with context.wrap_socket(request, server_side=True) as secured:
                super().finish_request(secured, client_address)
        except OSError as error:
            log.warning("a request from %s failed: %s", client_address[0], error)


class _Handler(QuietHandler):
    server: WebhookServer
    timeout = 30
    logs_errors = True
    # The body would wait until the API server has acknowledged the headers.
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        self.respond(200, "{}", "application/json")

    def do_POST(self) -> None:
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        response = review(self.server.api, asked["request"], self.server.settings)
        answer = {"apiVersion": asked["apiVersion"], "kind": asked["kind"], "response": response}
        self.respond(200, json.dumps(answer), "application/json")
