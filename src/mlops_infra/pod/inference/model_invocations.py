"""MLflow's protocol at `/invocations`. MLflow's own code reads the requests and writes the answers."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from io import StringIO
from typing import Any

import numpy as np
from mlflow.pyfunc import scoring_server

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.model_calls import Call, RefusedError, Request


class _Recorder:
    """Takes the model's place in MLflow's handler, which has no public way to read a request without predicting."""

    def __init__(self, metadata: Any) -> None:
        self.metadata = metadata
        self.data: Any = None
        self.params: Json | None = None

    def predict(self, data: Any, params: Json | None = None) -> int:
        self.data, self.params = data, params
        return 0


def _is_from_type_hint(metadata: Any) -> bool:
    """Whether MLflow converts the input only when it calls the model, by the type hint of `predict`."""
    return bool(getattr(metadata.signature, "_is_signature_from_type_hint", False))


class Invocations:
    def __init__(self, metadata: Any) -> None:
        self._metadata, self._schema = metadata, metadata.get_input_schema()
        columns = self._schema.inputs if self._schema and not _is_from_type_hint(metadata) else []
        self._binary = [column.name for column in columns if getattr(column.type, "name", "") == "binary"]
        is_one_tensor = len(columns) == 1 and self._schema.is_tensor_spec() and not self._schema.has_input_names()
        self._array_type = columns[0].type if is_one_tensor else None

    def read(self, request: Request) -> Call:
        """Raises RefusedError, or whatever MLflow raises for a wrong request."""
        if (array := self._plain_array(request)) is not None:
            return Call(array, None, _predictions)
        recorder = _Recorder(self._metadata)
        body: bytes | str = request.body
        if "parquet" not in request.content_type:
            # Earlier releases of MLflow take only text.
            body = request.body.decode(json.detect_encoding(request.body))
        trial = scoring_server.invocations(body, request.content_type, recorder, self._schema)
        if trial.status != 200:
            raise RefusedError(trial.status, trial.response)
        data = recorder.data
        if self._binary and "parquet" not in request.content_type:
            data = self._decoded(data, is_csv="csv" in request.content_type)
        # The answers to chat requests are not wrapped in an object with `predictions`.
        return Call(data, recorder.params, _unwrapped if trial.response == "0" else _predictions)

    def _plain_array(self, request: Request) -> Any:
        """Reads the usual request to a model of one array. MLflow's way takes longer than a row's share of a batch."""
        if self._array_type is None or request.content_type != "application/json":
            return None
        match json.loads(request.body):
            case {"inputs": [list(), *_] as rows, **others} if not others:
                return np.array(rows, self._array_type)
        return None

    def _decoded(self, data: Any, *, is_csv: bool) -> Any:
        """Returns the data with bytes in place of base64. MLflow does that only for its two formats of tables."""
        if isinstance(data, dict):
            return {name: _bytes_of(value) if name in self._binary else value for name, value in data.items()}
        if isinstance(data, list):
            return [self._decoded(row, is_csv=False) for row in data]
        if is_csv:
            names = [name for name in data.columns if name in self._binary]
            return data.assign(**{name: data[name].map(_bytes_of) for name in names})
        if isinstance(data, np.ndarray | bytes):
            return _bytes_of(data)
        return data


def _bytes_of(value: Any) -> Any:
    if isinstance(value, str | bytes):
        return base64.b64decode(value)
    if isinstance(value, np.ndarray | list):
        # An array of numpy's own type for bytes would drop the zeros at their end.
        return np.frompyfunc(_bytes_of, 1, 1)(np.asarray(value))
    return value


def _predictions(result: Any) -> str:
    if isinstance(result, np.ndarray) and result.dtype.kind in "biuf":
        return json.dumps({"predictions": result.tolist()})  # The same text, from Python's faster encoder.
    return _text_of(scoring_server.predictions_to_json, result)


def _unwrapped(result: Any) -> str:
    return _text_of(scoring_server.unwrapped_predictions_to_json, result)


def _text_of(write: Callable[[Any, StringIO], None], result: Any) -> str:
    text = StringIO()
    write(result, text)
    return text.getvalue()
