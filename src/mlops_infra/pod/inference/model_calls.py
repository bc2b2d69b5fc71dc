"""What goes between the model server and its workers, and what a protocol makes of a request."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from mlops_infra.common.json_types import Json


class Request(NamedTuple):
    """A request for a prediction. `is_v2` says whether it has the Open Inference Protocol, or else MLflow's."""

    body: bytes
    content_type: str = "application/json"
    is_v2: bool = False
    is_replay: bool = False


class Answer(NamedTuple):
    status: int
    body: bytes

    @classmethod
    def error(cls, status: int, text: str) -> Answer:
        return cls(status, json.dumps({"error": text}).encode())


class StartError(Exception):
    """The model cannot be served. The text says why."""


class RefusedError(Exception):
    """A request gets this answer, and no prediction."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.answer = Answer.error(status, text)


@dataclass(frozen=True)
class Call:
    """The arguments for the model's `predict`, and the function that turns its result into JSON."""

    data: Any
    params: Json | None
    encode: Callable[[Any], str]
    methods: tuple[str, ...] = ()
    """Those to call in place of `predict`. Then `encode` gets their results by name."""
    is_replay: bool = False


def as_valid_json(text: str) -> str:
    """Returns JSON with null in place of NaN and Infinity, which Python writes and other languages refuse."""
    if "NaN" not in text and "Infinity" not in text:
        return text
    return json.dumps(json.loads(text, parse_constant=lambda _: None))
