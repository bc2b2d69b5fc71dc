"""Downloads of Python packages and models, whose sites may ask for a login and may name no digest."""

from __future__ import annotations

import hashlib
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

import httpx

from mlops_infra.mirror.homes import PATIENCE
from mlops_infra.mirror.progress import MirrorError

__all__ = ["download", "opened", "staged"]


@contextmanager
def staged(target: Path) -> Iterator[BinaryIO]:
    """A file that gets the name `target` only if the block succeeds."""
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".", dir=target.parent) as folder:
        with (part := Path(folder, "part")).open("wb") as file:
            yield file
        part.replace(target)


@contextmanager
def opened(client: httpx.Client, url: str, remedy: str) -> Iterator[httpx.Response]:
    """Raises MirrorError. httpx sends a login to no other site that a redirect names."""
    brief = f"could not fetch {httpx.URL(url).copy_with(userinfo=b'', query=None)}"
    try:
        with client.stream("GET", url, follow_redirects=True, timeout=PATIENCE) as reply:
            if not reply.is_success:
                raise MirrorError(brief, details=f"{reply.status_code} {reply.reason_phrase}", remedy=remedy)
            yield reply
    except httpx.HTTPError as error:
        remedy = "check the address, HTTPS_PROXY and SSL_CERT_FILE, and run the command again"
        raise MirrorError(brief, details=str(error), remedy=remedy) from error


def download(client: httpx.Client, url: str, target: Path, sha256: str | None, remedy: str) -> None:
    """Raises MirrorError, and then leaves no file."""
    with opened(client, url, remedy) as reply, staged(target) as file:
        digest = hashlib.sha256()
        for block in reply.iter_bytes():
            digest.update(block)
            file.write(block)
        if sha256 and digest.hexdigest() != sha256:
            raise MirrorError(
                f"{target.name} from {reply.url.host} does not have the digest in its index",
                details=f"expected {sha256}\nfound    {digest.hexdigest()}",
                remedy="try again; if the error persists, do not use this site",
            )
