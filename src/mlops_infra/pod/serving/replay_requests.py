"""Where the requests of a replay come from, apart from the sample, and how those of a language model are shortened."""

from __future__ import annotations

import hashlib
import json
import re
import tarfile
from collections.abc import Hashable, Iterable
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra.pod.common.environment import CODE, CONTROL
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import ignoring
from mlops_infra.pod.contract.names import CHECKS, ORDER
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.serving.exchange import Request
from mlops_infra.pod.serving.first_request import CHAT, COMPLETIONS
from mlops_infra.pod.serving.replay_pages import EXAMPLE_FILE, LARGEST_EXAMPLE, example_request
from mlops_infra.pod.serving.sample import json_in

_BOUNDARY = re.compile(r'(?i)boundary="?([^";]+)')
_MOST_TOKENS = 16
_LIMIT_BY_PATH = {
    CHAT: "max_tokens",
    COMPLETIONS: "max_tokens",
    "/v1/messages": "max_tokens",
    "/v1/responses": "max_output_tokens",
}
_LEFT_OUT = (
    # They would raise the limit.
    *("max_completion_tokens", "n_predict", "min_tokens", "n", "n_cmpl", "best_of"),
    # An engine may fail on a forced call of a tool that is cut off.
    "tool_choice",
    # They refer to what one replica remembers.
    *("previous_response_id", "store", "background"),
)


def stored_checks(job: Job, tracking: Tracking) -> list[Request]:
    """Returns those of --check, which are among the artifacts of the release. Raises RequestError."""
    order = Order.from_json(job.pods()[job.pod_name]["metadata"]["annotations"][ORDER])
    return list(map(Request.from_json, json.loads(tracking.download(f"{order.identity.artifacts}/{CHECKS}"))))


def stored_example(tracking: Tracking, path: str) -> list[Request]:
    """Returns the example in the archive of a version, if that exists and has one. Raises RequestError."""
    with TemporaryDirectory(dir=CONTROL) as folder, ignoring(404):
        archive = Path(folder, "served.tar.gz")
        tracking.download(path, archive)
        with tarfile.open(archive) as files:
            for member in files:
                is_example = member.name == f"{CODE.name}/{EXAMPLE_FILE}" and member.size <= LARGEST_EXAMPLE
                if is_example and (file := files.extractfile(member)):
                    return [example_request(file.read())]
    return []


def shortened(request: Request) -> Request:
    """Returns a request to a language model that asks for only a few tokens."""
    limit = _LIMIT_BY_PATH.get(request.path)
    body = json_in(request.body)
    if not limit or not isinstance(body, dict):
        return request
    body = {name: value for name, value in body.items() if name not in _LEFT_OUT}
    body[limit] = _MOST_TOKENS
    return replace(request, body=json.dumps(body).encode())


def distinct(requests: Iterable[Request]) -> list[Request]:
    """Leaves out those that differ from an earlier one only in their layout: they are no further evidence."""
    first_by_content: dict[Hashable, Request] = {}
    for request in requests:
        digest = hashlib.sha256(_content_of(request)).digest()
        first_by_content.setdefault((request.method, request.path, request.headers, digest), request)
    return list(first_by_content.values())


def _content_of(request: Request) -> bytes:
    """Returns a body without the spaces of its JSON, or without the random boundary of its form."""
    if boundary := _BOUNDARY.search(request.content_type):
        return request.body.replace(f"--{boundary[1]}".encode("latin-1"), b"")
    content = json_in(request.body)
    return request.body if content is None else json.dumps(content).encode()
