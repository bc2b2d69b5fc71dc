"""Caches what is slow to derive, such as release manifests as JSON: parsing their YAML takes half a second."""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import Callable
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.render.yaml import parse_documents

__all__ = ["as_json", "cached"]


def as_json(content: bytes, directory: Path) -> bytes:
    """The documents of a YAML stream as one JSON list, which `parse_documents` reads as well. Cached in `directory`.

    Returns `content` unchanged when it is not YAML, or has values that JSON does not have.
    """

    def convert() -> bytes:
        documents = parse_documents(content.decode())
        body = json.dumps(documents, ensure_ascii=False).encode()
        if json.loads(body) != documents:
            raise ValueError("JSON cannot hold these values")
        return body

    try:
        return cached(directory, content, convert)
    except (ValueError, TypeError):
        return content


def cached(directory: Path, key: bytes, make: Callable[[], bytes]) -> bytes:
    """The result of `make`, which is not secret and depends on `key` alone. A damaged copy is replaced."""
    kept = directory / _sum(key)
    with contextlib.suppress(OSError):
        head, _, body = kept.read_bytes().partition(b"\n")
        if head.decode("ascii", "replace") == _sum(body):
            return body
    body = make()
    # When the cache cannot be written the next run does the work again.
    with contextlib.suppress(OSError):
        directory.mkdir(parents=True, exist_ok=True)
        write_atomically(kept, _sum(body).encode() + b"\n" + body, 0o600)
    return body


def _sum(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
