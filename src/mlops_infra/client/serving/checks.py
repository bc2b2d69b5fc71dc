"""Reads the requests of `mlops serve --check FILE`."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path
from typing import TypeVar

from mlops_infra.client.project.decoding import decode
from mlops_infra.client.serving.check_files import WITH_FILES, Files, are_media, media_in
from mlops_infra.client.serving.gateway import Program
from mlops_infra.common.json_types import Json
from mlops_infra.errors import UsageError
from mlops_infra.pod.serving.exchange import INVOCATIONS, Request
from mlops_infra.pod.serving.first_request import CHAT, COMPLETIONS, EMBEDDINGS, RERANK, TRANSCRIPTIONS

_Item = TypeVar("_Item")
_MOST_MEBIBYTES = 8
_MOST_REQUESTS = 200
_METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE")
_OF_UPLOADS = {"path", "method", "file", "form"}
_PATH_BY_FIELD = {"messages": CHAT, "prompt": COMPLETIONS, "documents": RERANK, "input": EMBEDDINGS}
_WITH_PATH = 'Write a request as {"path": "/predict", "body": {…}}, or as {"path": "/items?id=1"} for a GET.'
_AS_BODY = 'Write the body of each request on a line, such as {"inputs": [[1.5, 2]]}.'
_NEXT_VALUE = re.compile(r"\S")
_SPACE = re.compile(r"\s*")
_BETWEEN_MEMBERS = re.compile(r"[\s,:]*")
_DECODER = json.JSONDecoder()


def read_checks(name: str, folder: Path, endpoint: str, program: Program) -> bytes:
    """Returns the requests as a release reads them. Raises InfraError, whose text shows none of them."""
    source = folder / os.path.expanduser(name)  # noqa: PTH111 - never fails
    if program in ("model", "engine") and are_media(source):
        files = Files(source.parent)
        requests = [
            _request_with_files({"file": file}, files, file, endpoint, program) for file in _few(media_in(source), name)
        ]
    else:
        requests = _written_requests(source, name, endpoint, program)
    if not requests:
        raise UsageError(f"--check: {name} has no request", remedy=_WITH_PATH if program == "http" else _AS_BODY)
    return json.dumps([request.to_json() for request in requests]).encode()


def _few(items: Iterable[_Item], name: str) -> Iterator[_Item]:
    """Yields the items, and raises UsageError at the first one that is too many."""
    for number, item in enumerate(items):
        if number == _MOST_REQUESTS:
            remedy = f"Keep at most {_MOST_REQUESTS}. A request to a model may have many rows."
            raise UsageError(f"--check: {name} has more than {_MOST_REQUESTS} requests", remedy=remedy)
        yield item


def _written_requests(source: Path, name: str, endpoint: str, program: Program) -> list[Request]:
    requests = []
    files = Files(source.parent)
    for place, value, written in _few(_values_in(_text_of(source, name), name), name):
        where = f"{place} of {name}"
        if not isinstance(value, dict):
            raise UsageError(f"--check: {where} is not an object", remedy=_WITH_PATH if program == "http" else _AS_BODY)
        if value.keys() & {"file", "form"} and value.keys() <= _OF_UPLOADS:
            requests.append(_request_with_files(value, files, where, endpoint, program))
        elif "path" in value:
            requests.append(_request_of(value, written, where))
        else:
            path = _path_for(value, where, endpoint, program)
            requests.append(Request(path, written.encode(), origin=where))
    return requests


def _text_of(source: Path, name: str) -> str:
    try:
        with source.open("rb") as file:
            content = file.read(_MOST_MEBIBYTES * 2**20 + 1)
    except OSError as error:
        remedy = "Give --check the path of the file. With --keep it is that of the last release."
        raise UsageError(f"--check: {name} cannot be read: {error.strerror}", remedy=remedy) from None
    if len(content) > _MOST_MEBIBYTES * 2**20:
        raise UsageError(f"--check: {name} is larger than {_MOST_MEBIBYTES} MiB", remedy="Keep fewer requests.")
    return decode(content, name)


def _values_in(text: str, name: str) -> Iterator[tuple[str, object, str]]:
    """Yields the values of JSON or JSON Lines, or the items of their lists, each between its place and its text."""
    end = 0
    line = 1
    counted = 0
    while start := _NEXT_VALUE.search(text, end):
        line += text.count("\n", counted, start.start())
        counted = start.start()
        try:
            if start[0] == "[":
                end = yield from _items_in(text, start.end())
            else:
                value, end = _DECODER.raw_decode(text, start.start())
                yield f"line {line}", value, text[start.start() : end]
        except (ValueError, RecursionError) as error:
            details = str(error) if isinstance(error, json.JSONDecodeError) else "It is too deep or too long."
            remedy = "Save the requests as a JSON list, or one on each line."
            raise UsageError(
                f"--check: {name} is not JSON from line {line} on", details=details, remedy=remedy
            ) from None


def _items_in(text: str, position: int) -> Generator[tuple[str, object, str], None, int]:
    """Reads a list item by item, from behind its bracket, and returns where it ends. Raises ValueError."""
    position = _end_of(_SPACE, text, position)
    number = 0
    while not text.startswith("]", position):
        if number:
            if not text.startswith(",", position):
                raise json.JSONDecodeError("Expecting ',' delimiter", text, position)
            position = _end_of(_SPACE, text, position + 1)
        item, end = _DECODER.raw_decode(text, position)
        number += 1
        yield f"item {number}", item, text[position:end]
        position = _end_of(_SPACE, text, end)
    return position + 1


def _written_body(request: str) -> str:
    """Returns the text of the member `body` in a valid JSON object. Written anew, it could be several times as long."""
    body = ""
    position = _end_of(_SPACE, request, 1)
    while request[position] != "}":
        key, end = _DECODER.raw_decode(request, position)
        start = _end_of(_BETWEEN_MEMBERS, request, end)
        _, end = _DECODER.raw_decode(request, start)
        if key == "body":
            body = request[start:end]
        position = _end_of(_BETWEEN_MEMBERS, request, end)
    return body


def _end_of(optional: re.Pattern[str], text: str, position: int) -> int:
    found = optional.match(text, position)
    assert found
    return found.end()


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


def _request_of(value: Json, written: str, where: str) -> Request:
    if value.keys() - {"path", "method", "body"}:
        problem = f"--check: {where} has other fields than path, method and one of body, file and form"
        raise UsageError(problem, remedy=_WITH_PATH)
    method = _valid_method(value.get("method", "POST" if "body" in value else "GET"), where)
    return Request(_valid_path(value["path"], where), _written_body(written).encode(), method=method, origin=where)


def _request_with_files(value: Json, files: Files, where: str, endpoint: str, program: Program) -> Request:
    """Returns a request whose body is a file as it is, or a form."""
    if "file" in value and "form" in value:
        raise UsageError(f"--check: {where} has both a file and a form", remedy=WITH_FILES)
    if "path" not in value and program == "engine":
        # Sound is the only file that an engine takes.
        form = value.get("form", {"model": endpoint, "file": f"@{value.get('file')}"})
        value = {"path": TRANSCRIPTIONS, "form": form}
    elif "path" not in value and program != "model":
        raise UsageError(f"--check: {where} has no path", remedy=WITH_FILES)
    path = _valid_path(value.get("path", INVOCATIONS), where)
    method = _valid_method(value.get("method", "POST"), where)
    body, content_type = files.form(value["form"], where) if "form" in value else files.read(value["file"], where)
    return Request(path, body, content_type, method, origin=where)


def _valid_path(path: object, where: str) -> str:
    if not isinstance(path, str) or not re.fullmatch(r"/[!-~]*", path):
        remedy = "Begin it with /, and write spaces and other characters as in a URL, such as %20."
        raise UsageError(f"--check: {where} has no valid path", remedy=remedy)
    return path


def _valid_method(method: object, where: str) -> str:
    if str(method).upper() not in _METHODS:
        raise UsageError(f"--check: {where} has an unknown method", remedy=f"Give one of {', '.join(_METHODS)}.")
    return str(method).upper()
