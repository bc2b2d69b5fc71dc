"""The HTTP server of a gateway's helper.

Prometheus and others reach its port too. So whoever may see requests makes up a permit, and writes its digest into an
annotation of the replica, which the kubelet shows the helper as a file. Only who may change the team's pods can do so.
"""

from __future__ import annotations

import hashlib
import hmac
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.metrics import MetricsHandler, MetricsServer


def digest_of_permit(permit: str) -> str:
    return hashlib.sha256(permit.encode()).hexdigest()


@dataclass(frozen=True)
class GuardedPage:
    """A page that takes and gives JSON, for the permit whose digest is in `permit_file`."""

    permit_file: str
    answer: Callable[[Json], Json]

    def admits(self, permit: str) -> bool:
        try:
            wanted = Path(self.permit_file).read_bytes()
        except OSError:
            return False
        return hmac.compare_digest(digest_of_permit(permit).encode(), wanted)


class HelperServer(MetricsServer):
    def __init__(self, port: int, page_at: Callable[[str], str], guarded: Mapping[str, GuardedPage]) -> None:
        super().__init__(port, page_at, _Handler)
        self.guarded = guarded


class _Handler(MetricsHandler):
    server: HelperServer

    def do_POST(self) -> None:  # noqa: N802 - http.server's name
        page = self.server.guarded.get(self.path)
        if page is None or not page.admits(self.headers.get("Authorization", "").removeprefix("Bearer ")):
            self.respond(403, "This is only for the endpoint's releases and its watcher.")
        else:
            asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self.respond(200, json.dumps(page.answer(asked)), "application/json")
