"""Reads the answers of two versions to one request, and returns their predictions row by row."""

from __future__ import annotations

import hashlib
import json
import math
import re
import struct
from base64 import b64decode
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, repeat
from typing import Any

from mlops_infra.common.json_types import Json
from mlops_infra.pod.serving.exchange import LONGEST_ANSWER
from mlops_infra.pod.serving.sample import json_in

Vector = tuple[float, ...]
Ranking = dict[Any, float]
"""The scores of a classifier's labels, or of a reranker's documents."""
Row = dict[str, Any]
"""The answer for one row of a request. Its values are vectors, rankings, texts, bytes, booleans or None."""
Pair = tuple[Row, Row]

LABEL = "/label"
SCORE = "/score[1]"
"""How the names of a classifier's two fields end."""

_MOST_ROWS = 200
_MOST_NUMBERS = 8192
"""So many numbers of an answer are compared."""
_LARGEST = 1e100
"""Larger numbers are only compared for equality, because their sums might overflow."""

_OF_ODD_CONTENT = (ValueError, LookupError, TypeError, AttributeError, RecursionError)
"""A model may put anything into fields with the names of a protocol."""

_RANKED = ("label", "index", "corpus_id")
_SCORES = ("score", "relevance_score")
_OF_RANKINGS = {*_RANKED, *_SCORES, "document", "text"}

_STRUCTURE = re.compile(rb'"[^"\\]*(?:\\.[^"\\]*)*"?|[][{},]')
_CLOSING = {b"[": b"]", b"{": b"}"}
_EVENT = re.compile(rb"(?m)^data: ?(.*?)\r?$")
_FORMATS = {"BOOL": "?", "FP16": "e", "FP32": "f", "FP64": "d", "INT8": "b", "INT16": "h", "INT32": "i", "INT64": "q"}
_FORMATS |= {"UINT8": "B", "UINT16": "H", "UINT32": "I", "UINT64": "Q"}
"""The letters of `struct` for the datatypes of the Open Inference Protocol."""


def paired_rows(first: bytes, second: bytes) -> list[Pair]:
    """Returns rows of the first answer, evenly spaced if there are many, each with its counterpart or an empty row."""
    if max(len(first), len(second)) >= LONGEST_ANSWER:
        first, second = _equal_starts(first, second)
    old = _predictions_in(first)
    new = _predictions_in(second)
    if _is_one_ranking(old):
        old, new = [old], [new]
    width = sum(len(value) for value in _row_of(old[0]).values() if isinstance(value, tuple))
    most_rows = min(max(_MOST_NUMBERS // max(width, 1), 2), _MOST_ROWS)
    step = math.ceil(len(old) / most_rows)
    return list(zip(map(_row_of, old[::step]), chain(map(_row_of, new[::step]), repeat({})), strict=False))


def _equal_starts(first: bytes, second: bytes) -> tuple[bytes, bytes]:
    """Cuts two long answers behind the same number of JSON values, although their numbers have other lengths."""
    if not first.startswith((b"{", b"[")) or _binary_outputs(first):
        return first, second
    values = min(sum(token == b"," for token in _STRUCTURE.findall(body)) for body in (first, second))
    return _json_until(first, values), _json_until(second, values)


def _json_until(body: bytes, commas: int) -> bytes:
    closing = []
    for token in _STRUCTURE.finditer(body):
        if token[0] in _CLOSING:
            closing.append(_CLOSING[token[0]])
        elif token[0] in _CLOSING.values():
            del closing[-1:]
        elif token[0] == b",":
            commas -= 1
            if commas == 0:
                return body[: token.start()] + b"".join(reversed(closing))
    return body


def _predictions_in(body: bytes) -> list[Any]:
    """Returns at least one. An answer in an unknown format is one prediction."""
    with suppress(*_OF_ODD_CONTENT):
        if tensors := _binary_outputs(body):
            return _rows_of_tensors(tensors) or [[]]
        if body.startswith((b"data:", b"event:", b":")):
            return [_joined_events(body)]
        return _predictions_of(json.loads(body)) or [[]]
    return [_text_or_digest(body)]


def _text_or_digest(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return hashlib.sha256(data).digest()


def _predictions_of(content: Any) -> list[Any]:
    match content:
        case {"predictions": list(rows)}:
            return rows
        case {"predictions": other}:
            return _predictions_of(other)
        case {"model_name": _, "outputs": list(tensors)}:
            return _rows_of_tensors(tensors)
        case {"data": [{"embedding": _}, *_] as entries}:
            return [{"embedding": entry["embedding"]} for entry in entries if "embedding" in entry]
        case {"results": results} if _ranking_in(results):
            return [results]
    return [content]


def _binary_outputs(body: bytes) -> list[Json]:
    """Returns the tensors of an answer with Triton's binary data extension, or nothing for another answer."""
    if b'"binary_data_size"' not in body:
        return []
    try:
        text = body.decode("latin-1")
        head, start = json.JSONDecoder().raw_decode(text)
        tensors: list[Json] = head["outputs"]
        sizes = [int(tensor.get("parameters", {}).get("binary_data_size", 0)) for tensor in tensors]
    except _OF_ODD_CONTENT:
        return []
    if len(body) < LONGEST_ANSWER:
        start = len(body) - sum(sizes)
    # Two answers that are cut off both have so much, whatever the lengths of their heads.
    data = body[start : start + LONGEST_ANSWER // 2]
    for tensor, size in zip(tensors, sizes, strict=True):
        if "data" not in tensor:
            tensor["data"] = _values_in(data[:size], str(tensor.get("datatype")))
            data = data[size:]
    return tensors


def _values_in(data: bytes, datatype: str) -> list[Any]:
    if datatype == "BF16":
        # These are the upper halves of FP32.
        return _values_in(b"".join(b"\0\0" + data[at : at + 2] for at in range(0, len(data), 2)), "FP32")
    if letter := _FORMATS.get(datatype):
        return list(struct.unpack_from(f"<{len(data) // struct.calcsize(f'<{letter}')}{letter}", data))
    values = []
    end = 0
    while end < len(data):
        start = end + 4
        end = start + int.from_bytes(data[end:start], "little")
        values.append(_text_or_digest(data[start:end]))
    return values


def _rows_of_tensors(tensors: list[Json]) -> list[Any]:
    rows = defaultdict[int, Json](dict)
    for tensor in tensors:
        data = tensor.get("data", [])
        width = max(math.prod(tensor["shape"][1:]), 1)
        for number, start in enumerate(range(0, len(data), width)):
            rows[number][tensor["name"]] = data[start] if width == 1 else data[start : start + width]
    return list(rows.values())


def _joined_events(body: bytes) -> Json:
    """Returns server-sent events as one prediction: the pieces of each text joined, and the last numbers."""
    pieces = defaultdict[str, list[Any]](list)
    for event in _EVENT.findall(body):
        if event != b"[DONE]":
            content = json_in(event)
            for name, value in _fields_of(event.decode(errors="replace") if content is None else content, ""):
                pieces[name].append(value)
    joined = {}
    for name, values in pieces.items():
        texts = [value for value in values if isinstance(value, str)]
        joined[name] = "".join(texts) if len(set(texts)) > 1 else values[-1]
    return joined


def _ranking_in(value: Any) -> Ranking:
    """Returns the scores in a list such as [{"label": "cat", "score": 0.9}], or nothing for another value."""
    match value:
        case {"label": list(labels), "score": list(scores)} | {"labels": list(labels), "scores": list(scores)}:
            value = [{"label": label, "score": score} for label, score in zip(labels, scores, strict=False)]
        case dict() if all(str(key).isdigit() for key in value):
            # MLflow makes a table of a pipeline's lists.
            value = list(value.values())
    if not isinstance(value, list):
        return {}
    ranking: Ranking = {}
    for entry in value:
        if not isinstance(entry, dict) or entry.keys() - _OF_RANKINGS:
            return {}
        ranked = next((entry[key] for key in _RANKED if key in entry), None)
        score: Any = next((entry[key] for key in _SCORES if key in entry), None)
        if not isinstance(ranked, str | int) or ranked in ranking or not _are_numbers([score]):
            return {}
        ranking[ranked] = score
    return ranking


def _is_one_ranking(predictions: list[Any]) -> bool:
    """Whether these are the best labels or documents for one input, and not the labels of several inputs."""
    scores = list(_ranking_in(predictions).values())
    if len(scores) < 2:
        return False
    is_sorted = len(scores) > 3 and scores == sorted(scores, reverse=True)
    return is_sorted or "label" not in predictions[0] or 0 <= sum(scores) <= 1.02


def _row_of(prediction: Any) -> Row:
    return dict(_fields_of(prediction, ""))


def _fields_of(value: Any, name: str) -> Iterator[tuple[str, Any]]:
    value = _decoded(value, name)
    numbers = _flattened(value)
    if _are_numbers(numbers):
        # An even step would meet the same few columns of a picture in each line.
        step = math.ceil(len(numbers) / _MOST_NUMBERS) | 1
        yield f"{name}[{len(numbers)}]", tuple(numbers[::step])
    elif ranking := _ranking_in(value):
        are_labels = isinstance(value, dict) or "label" in value[0]
        yield name + (LABEL if are_labels else "/documents"), ranking
        yield name + SCORE, (max(ranking.values()),)
    elif value and isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value[:_MOST_NUMBERS]):
            yield from _fields_of(item, f"{name}/{key}")
    elif isinstance(value, dict | list | float):
        # An empty list is an answer too, and NaN would not be equal to itself.
        yield name, str(value)
    else:
        yield name, value


def _decoded(value: Any, name: str) -> Any:
    """Returns what a text stands for: OpenAI's embedding in base64, or an object in a tensor of texts."""
    if isinstance(value, str) and name.endswith("/embedding"):
        with suppress(ValueError):
            return _values_in(b64decode(value, validate=True), "FP32")
    if isinstance(value, str) and value.startswith(("[", "{")):
        return json_in(value.encode(errors="replace")) or value
    return value


def _flattened(value: Any) -> list[Any]:
    items = [value]
    while items and all(isinstance(item, list | tuple) for item in items):
        items = list(chain.from_iterable(items))
    return items


def _are_numbers(values: list[Any]) -> bool:
    return bool(values) and all(type(value) in (int, float) and abs(value) < _LARGEST for value in values)
