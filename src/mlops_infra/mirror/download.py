"""Downloads over HTTP. The sites of Python packages and models may ask for a login, and may name no digest."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

import httpx

from mlops_infra.common.files import open_atomically
from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.mirror.retries import connection_error, status_error, with_retries

__all__ = ["download", "opened", "read_document", "save", "staged"]

_PATIENCE = 60.0
"""The timeout of a download without data, in seconds."""


@contextmanager
def staged(target: Path) -> Iterator[BinaryIO]:
    """A file that gets the name `target` only if the block succeeds."""
    target.parent.mkdir(parents=True, exist_ok=True)
    with open_atomically(target) as file:
        yield file


def read_document(client: httpx.Client, url: str, remedy: str, say: Say) -> bytes:
    """The content of a small document. `remedy` is for a site that refuses it. Raises MirrorError."""

    def attempt() -> bytes:
        with opened(client, url, remedy) as reply:
            return reply.read()

    return with_retries(attempt, say)


def download(client: httpx.Client, url: str, target: Path, sha256: str | None, *, remedy: str, say: Say) -> None:
    """Raises MirrorError, and then leaves no file. `remedy` is for a site that refuses it."""

    def attempt() -> None:
        with opened(client, url, remedy) as reply, staged(target) as file:
            found = save(reply.iter_bytes(), file, say)
            if sha256 and found != sha256:
                raise MirrorError(
                    f"{target.name} from {reply.url.host} does not have the digest in its index",
                    details=f"expected {sha256}\nfound    {found}",
                    remedy="try again; if the error persists, do not use this site",
                )

    with_retries(attempt, say)


def save(blocks: Iterable[bytes], file: BinaryIO, say: Say) -> str:
    """Writes a download to a file, and returns its sha256."""
    digest = hashlib.sha256()
    for block in blocks:
        digest.update(block)
        file.write(block)
        say.add_received(len(block))
    return digest.hexdigest()


@contextmanager
def opened(
    client: httpx.Client, url: str, remedy: str, method: str = "GET", accepted: Collection[int] = ()
) -> Iterator[httpx.Response]:
    """Yields a response that is a success or has an `accepted` status. Raises MirrorError, also if reading it fails.

    httpx sends a login to no other site that a redirect names.
    """
    shown = str(httpx.URL(url).copy_with(userinfo=b"", query=None))
    try:
        with client.stream(method, url, follow_redirects=True, timeout=_PATIENCE) as reply:
            if not reply.is_success and reply.status_code not in accepted:
                retry_after = reply.headers.get("Retry-After", "")
                raise status_error(shown, reply.status_code, reply.reason_phrase, retry_after, remedy)
            yield reply
    except (httpx.UnsupportedProtocol, httpx.TooManyRedirects) as error:
        raise MirrorError(f"could not fetch {shown}", details=str(error), remedy=remedy) from error
    except httpx.HTTPError as error:
        raise connection_error(shown, error) from error
