"""Reads the requests of `mlops serve --check FILE`."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

from mlops_infra.client.project.decoding import decode
from mlops_infra.client.serving.gateway import Program
from mlops_infra.common.json_types import Json
from mlops_infra.errors import UsageError
from mlops_infra.pod.serving.exchange import INVOCATIONS, Request
from mlops_infra.pod.serving.first_request import CHAT, COMPLETIONS, EMBEDDINGS, RERANK

_MOST_MEBIBYTES = 8
_MOST_REQUESTS = 200
_METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE")
_PATH_BY_FIELD = {"messages": CHAT, "prompt": COMPLETIONS, "documents": RERANK, "input": EMBEDDINGS}
_WITH_PATH = 'Write a request as {"path": "/predict", "body": {…}}, or as {"path": "/items?id=1"} for a GET.'
_AS_BODY = 'Write the body of each request on a line, such as {"inputs": [[1.5, 2]]}.'
_NEXT_VALUE = re.compile(r"\S")


def read_checks(name: str, folder: Path, endpoint: str, program: Program) -> bytes:
    """Returns the requests as a release reads them. Raises InfraError, whose text shows none of them."""
    requests = []
    for place, value in _values_in(_text_of(name, folder), name):
        where = f"{place} of {name}"
        if not isinstance(value, dict):
            raise UsageError(f"--check: {where} is not an object", remedy=_WITH_PATH if program == "http" else _AS_BODY)
        if "path" in value:
            requests.append(_request_of(value, where))
        else:
            path = _path_for(value, where, endpoint, program)
            requests.append(Request(path, json.dumps(value).encode(), origin=where))
    if not requests:
        raise UsageError(f"--check: {name} has no request", remedy=_WITH_PATH if program == "http" else _AS_BODY)
    if len(requests) > _MOST_REQUESTS:
        remedy = f"Keep at most {_MOST_REQUESTS}. A request to a model may have many rows."
        raise UsageError(f"--check: {name} has {len(requests)} requests", remedy=remedy)
    return json.dumps([request.to_json() for request in requests]).encode()


def _text_of(name: str, folder: Path) -> str:
    try:
        with (folder / os.path.expanduser(name)).open("rb") as file:  # noqa: PTH111 - never fails
            content = file.read(_MOST_MEBIBYTES * 2**20 + 1)
    except OSError as error:
        remedy = "Give --check the path of the file. With --keep it is that of the last release."
        raise UsageError(f"--check: {name} cannot be read: {error.strerror}", remedy=remedy) from None
    if len(content) > _MOST_MEBIBYTES * 2**20:
        raise UsageError(f"--check: {name} is larger than {_MOST_MEBIBYTES} MiB", remedy="Keep fewer requests.")
    return decode(content, name)


def _values_in(text: str, name: str) -> Iterator[tuple[str, object]]:
    """Yields the values of JSON or JSON Lines, or the items of their lists, each with its place."""
    end = 0
    line = 1
    counted = 0
    while start := _NEXT_VALUE.search(text, end):
        line += text.count("\n", counted, start.start())
        counted = start.start()
        try:
            value, end = json.JSONDecoder().raw_decode(text, start.start())
        except (ValueError, RecursionError) as error:
            details = str(error) if isinstance(error, json.JSONDecodeError) else "It is too deep or too long."
            remedy = "Save the requests as a JSON list, or one on each line."
            raise UsageError(
                f"--check: {name} is not JSON from line {line} on", details=details, remedy=remedy
            ) from None
        if isinstance(value, list):
            yield from ((f"item {number}", item) for number, item in enumerate(value, 1))
        else:
            yield f"line {line}", value


def _path_for(body: Json, where: str, endpoint: str, program: Program) -> str:
    if program == "model":
        match body:
            case {"inputs": [{"datatype": _, "shape": _}, *_]}:
                return f"/v2/models/{endpoint}/infer"
        if body.keys() & {"inputs", "instances", "dataframe_records", "dataframe_split", *_PATH_BY_FIELD}:
            return INVOCATIONS
        remedy = (
            'Put rows into {"dataframe_records": […]}, or write the request as {"path": "/invocations", "body": …}.'
        )
        raise UsageError(f"--check: {where} is not a request to an MLflow model", remedy=remedy)
    if program == "engine":
        for field, path in _PATH_BY_FIELD.items():
            if field in body:
                return path
    raise UsageError(f"--check: {where} has no path", remedy=_WITH_PATH)


def _request_of(value: Json, where: str) -> Request:
    if value.keys() - {"path", "method", "body"}:
        raise UsageError(f"--check: {where} has other fields than path, method and body", remedy=_WITH_PATH)
    path = value["path"]
    if not isinstance(path, str) or not re.fullmatch(r"/[!-~]*", path):
        remedy = "Begin it with /, and write spaces and other characters as in a URL, such as %20."
        raise UsageError(f"--check: {where} has no valid path", remedy=remedy)
    method = str(value.get("method", "POST" if "body" in value else "GET")).upper()
    if method not in _METHODS:
        raise UsageError(f"--check: {where} has an unknown method", remedy=f"Give one of {', '.join(_METHODS)}.")
    body = json.dumps(value["body"]).encode() if "body" in value else b""
    return Request(path, body, method=method, origin=where)
