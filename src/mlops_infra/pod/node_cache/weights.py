"""Copies a model's files from Hugging Face or S3 to a folder that never changes, without using the node's disk."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event
from urllib.parse import quote

import urllib3

from mlops_infra.common.sizes import size_text
from mlops_infra.common.tls import client_context
from mlops_infra.pod.common.connections import Connections, StatusError
from mlops_infra.pod.common.job import StoppedError
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Bucket, Entry
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.recipe import Weights

PUBLIC_HUB = "https://huggingface.co"
GATED_REMEDY = "A private or gated model needs a token that may read it: export HF_TOKEN=…, and add --secret HF_TOKEN."
_PART, _ATTEMPTS, _PAUSE = 32 * 2**20, 6, 5
_PARTS_IN_A_RANGE = 128
"""The hub refuses to send a very large file in one piece."""
_WINDOW = 300
"""The seconds after which the hub's rate limit begins anew."""


def copy_weights(weights: Weights, say: Callable[[str], None], stopping: Event) -> None:
    """Copies those files that the store lacks. Raises RunError, or RequestError for the store."""
    name, _, folder = weights.url.removeprefix("s3://").partition("/")
    bucket = Bucket(name, os.environ, retry_seconds=60)
    present = {entry.key: entry.size for entry in bucket.entries(f"{folder}/", 1000)}
    missing = [path for path, size in weights.sizes.items() if present.get(f"{folder}/{path}") != size]
    if missing:
        say(f"copying {size_text(sum(weights.sizes[path] for path in missing))} of {weights.name} to {weights.url}")

    def pause(error: Exception, failures: int) -> None:
        seconds = _PAUSE * failures
        if isinstance(error, StatusError) and error.code == 429:
            seconds = _seconds_until_reset(error)
            say(f"waiting {seconds} s for the hub's rate limit")
        if stopping.wait(seconds):
            raise StoppedError

    for path in missing:
        if weights.sizes[path] > _PART:
            say(f"copying {path} ({size_text(weights.sizes[path])})")
        parts = _parts_in_s3(weights, path) if weights.source else _parts_at_the_hub(weights, path, pause)
        bucket.write(f"{folder}/{path}", _until_stopped(parts, stopping))


def _until_stopped(parts: Iterator[bytes], stopping: Event) -> Iterator[bytes]:
    for part in parts:
        if stopping.is_set():
            raise StoppedError
        yield part


def _parts_in_s3(weights: Weights, path: str) -> Iterator[bytes]:
    name, _, key = f"{weights.source}/{path}".removeprefix("s3://").partition("/")
    bucket, entry = Bucket(name, os.environ, retry_seconds=60), Entry(key, weights.etags[path], weights.sizes[path])
    for start in range(0, entry.size, _PART):
        try:
            yield bucket.read_part(entry, start, min(_PART, entry.size - start))
        except RequestError as error:
            if error.status not in (404, 412):
                raise
            remedy = "Wait until its upload has ended, and run `mlops serve` again."
            raise RunError(f"{weights.source}/{path} has changed since the release began.", remedy) from None


def _parts_at_the_hub(weights: Weights, path: str, pause: Callable[[Exception, int], None]) -> Iterator[bytes]:
    hub, digest = os.environ.get("HF_ENDPOINT", PUBLIC_HUB).rstrip("/"), hashlib.sha256()
    for part in _parts(f"{hub}/{weights.name}/resolve/{weights.commit}/{quote(path)}", weights.sizes[path], pause):
        digest.update(part)
        yield part
    if weights.digests.get(path, digest.hexdigest()) != digest.hexdigest():
        raise RunError(f"{path} from {hub} does not have the expected digest.", "Try again.")


def _parts(url: str, size: int, pause: Callable[[Exception, int], None]) -> Iterator[bytes]:
    """Yields a file in parts. After a failure it goes on behind the last one."""
    done, failures = 0, 0
    while done < size:
        try:
            end = min(done + _PARTS_IN_A_RANGE * _PART, size)
            with _open(url, done, end) as answer:
                if answer.status == 200:
                    end = size
                while done < end:
                    wanted = min(_PART, size - done)
                    if len(part := answer.read(wanted)) < wanted:
                        raise OSError("the download was interrupted")
                    yield part
                    done, failures = done + wanted, 0
        except OSError as error:
            status = error.code if isinstance(error, StatusError) else 0
            if status in (401, 403, 404):
                raise RunError(f"{url} is refused with {status}.", GATED_REMEDY) from None
            if (failures := failures + 1) == _ATTEMPTS:
                remedy = (
                    "Try again. If the nodes cannot reach it, ask your administrator to set `workbench.hf_endpoint`."
                )
                if status == 429:
                    remedy = "Try again later. The limit is higher with a token: add --secret HF_TOKEN."
                raise RunError(f"{url} cannot be downloaded: {error}.", remedy) from None
            pause(error, failures)


def _seconds_until_reset(error: StatusError) -> int:
    """Reads the hub's header, such as `RateLimit: "resolvers";r=0;t=55`, or that of a mirror."""
    found = re.search(r";\s*t=([0-9]+)", error.headers.get("RateLimit", ""))
    found = found or re.fullmatch(r"([0-9]+)", error.headers.get("Retry-After", ""))
    return min(int(found[1]), _WINDOW) + 1 if found else _WINDOW // (_ATTEMPTS - 2)


@contextmanager
def _open(url: str, start: int, end: int) -> Iterator[urllib3.BaseHTTPResponse]:
    headers = {"Range": f"bytes={start}-{end - 1}"}
    if (token := os.environ.get("HF_TOKEN", "").strip()) and url.startswith("https:"):
        headers["Authorization"] = f"Bearer {token}"
    with Connections(client_context(), uses_proxy=True).open("GET", url, None, headers, timeout=60) as answer:
        # A mirror may not know ranges.
        while answer.status == 200 and start and (skipped := answer.read(min(_PART, start))):
            start -= len(skipped)
        yield answer
