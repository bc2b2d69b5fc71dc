"""The part of Hugging Face's API that loads models, answered from the files that `models` writes."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from http import HTTPStatus
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote

__all__ = ["MODEL_NAME", "Answer", "answer"]

MODEL_NAME = r"(?:\w[\w.-]*/)??\w[\w.-]*"
_ROUTE = re.compile(rf"(?:api/models/)?({MODEL_NAME})(?:/(resolve|revision|tree)/([^/]+)/?(.*))?")


@dataclass(frozen=True, slots=True)
class Answer:
    """`body` is a file, or a JSON value."""

    body: Path | dict[str, Any] | list[Any]
    headers: dict[str, str] = field(default_factory=dict)
    status: HTTPStatus = HTTPStatus.OK


def answer(directory: Path, url: str) -> Answer:
    """`url` is what follows HF_ENDPOINT and a slash."""
    path, _, query = url.partition("?")
    route = _ROUTE.fullmatch(path)
    if not route or not (directory / route[1] / "model.json").is_file():
        return _missing("Repo", "The mirror does not have this model. `mlops-infra mirror add --model` adds it.")
    folder, verb, revision, name = directory / route[1], route[2], route[3] or "main", unquote(route[4] or "")
    note = folder / ("model.json" if revision == "main" else f"{revision}.json")
    if not note.is_file():
        return _missing("Revision", "The mirror has only the main branch of this model.")
    model = json.loads(note.read_bytes())
    files = {one["rfilename"]: one for one in model["siblings"]}
    if verb in (None, "revision"):
        return Answer(model)
    if verb == "resolve" and name in files:
        headers = {"X-Repo-Commit": model["sha"], "ETag": f'"{files[name]["blobId"]}"'}
        return Answer(folder / model["sha"] / name, headers)
    if verb == "tree" and (tree := _tree(files, PurePosixPath(name), is_recursive="recursive=true" in query.lower())):
        return Answer(tree)
    # Without X-Repo-Commit, or clients would remember that the file is missing after it has been added.
    return _missing("Entry", "The mirror does not have this file.")


def _tree(files: dict[str, Any], top: PurePosixPath, *, is_recursive: bool) -> list[Any]:
    entries = {}
    for name, file in files.items():
        entries[PurePosixPath(name)] = {"type": "file", "oid": file["blobId"], "size": file["size"]}
        entries |= {folder: {"type": "directory", "oid": "", "size": 0} for folder in PurePosixPath(name).parents}
    return [
        entry | {"path": str(path)}
        for path, entry in sorted(entries.items())
        if top in path.parents and (is_recursive or path.parent == top)
    ]


def _missing(what: str, message: str) -> Answer:
    headers = {"X-Error-Code": f"{what}NotFound", "X-Error-Message": message}
    return Answer({"error": message}, headers, HTTPStatus.NOT_FOUND)
