"""MLflow's protocol at `/invocations`. MLflow's own code reads the requests, after our conversions, and answers."""

from __future__ import annotations

import json
from collections.abc import Callable
from io import StringIO
from typing import Any

import numpy as np
from mlflow.pyfunc import scoring_server
from mlflow.types import Schema
from mlflow.utils.proto_json_utils import cast_df_types_according_to_schema

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.model_calls import Call, RefusedError, Request
from mlops_infra.pod.inference.model_csv import CsvReader
from mlops_infra.pod.inference.model_methods import METHOD, PROBABILITIES, Methods
from mlops_infra.pod.inference.model_values import InputTypes, bytes_of

_JSON = "application/json"
_CSV = "text/csv"
_PARQUET = "application/vnd.apache.parquet"
_TABLES = {"dataframe_records", "dataframe_split"}
_TENSORS = {"inputs", "instances"}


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
    def __init__(self, methods: Methods, *, is_strict: bool) -> None:
        metadata = methods.metadata
        self._metadata, self._schema = metadata, metadata.get_input_schema()
        self._methods = methods
        self._is_strict = is_strict
        columns = self._schema.inputs if self._schema and not _is_from_type_hint(metadata) else []
        self._binary = [column.name for column in columns if getattr(column.type, "name", "") == "binary"]
        is_one_tensor = len(columns) == 1 and self._schema.is_tensor_spec() and not self._schema.has_input_names()
        self._array_type = columns[0].type if is_one_tensor else None
        self._converts = is_strict and bool(columns)
        self._types = InputTypes(self._schema if self._converts else None)
        self._reads_own_input = methods.kind.reads_own_input
        self._csv = CsvReader(self._schema, methods.kind)

    def read(self, request: Request) -> Call:
        """Raises RefusedError, or whatever MLflow raises for a wrong request."""
        media_type = _media_type(request.content_type)
        if media_type == _JSON and isinstance(asked := json.loads(request.body), dict):
            return self._call_in_json(asked)
        if media_type == _PARQUET:
            return self._call(request.body, media_type, is_table=True)
        if media_type == _CSV and (self._is_strict or self._reads_own_input):
            return Call(self._table_in_csv(request.body), None, _predictions)
        # Earlier releases of MLflow take only text.
        text = request.body.decode(json.detect_encoding(request.body))
        return self._call(text, media_type, is_table=False)

    def _call_in_json(self, asked: Json) -> Call:
        if self._array_type is not None:
            # MLflow's way takes longer than a row's share of a batch.
            match asked:
                case {"inputs": [list(), *_] as rows, **others} if not others:
                    return Call(self._types.array_of(rows, self._array_type), None, _predictions)
        if self._is_strict and asked.keys() & (_TABLES | _TENSORS) and (METHOD in asked or asked.get("parameters")):
            raise RefusedError(400, "/invocations reads parameters only in `params`. Send them there.")
        if self._reads_own_input and len(keys := asked.keys() & (_TABLES | _TENSORS)) == 1 and keys <= _TENSORS:
            # MLflow would make one array of the values, and so texts of the numbers beside a text.
            return self._with_params(asked[keys.pop()], asked.get("params"), _predictions)
        for key in asked.keys() & _TENSORS:
            asked[key] = self._types.convert(asked[key])
        return self._call(asked, _JSON, is_table=bool(asked.keys() & _TABLES))

    def _call(self, body: bytes | str | Json, content_type: str, *, is_table: bool) -> Call:
        recorder = _Recorder(self._metadata)
        converts_table = is_table and self._converts
        # Without a schema MLflow leaves the values of a table as they are.
        trial = scoring_server.invocations(body, content_type, recorder, None if converts_table else self._schema)
        if trial.status != 200:
            raise RefusedError(trial.status, trial.response)
        data = recorder.data
        if converts_table:
            self._types.convert_table(data)
        if converts_table and isinstance(body, dict):
            data = self._cast(data)
        if self._binary and not isinstance(body, bytes):
            data = self._decoded(data, is_csv="csv" in content_type)
        # The answers to chat requests are not wrapped in an object with `predictions`.
        return self._with_params(data, recorder.params, _unwrapped if trial.response == "0" else _predictions)

    def _with_params(self, data: Any, given: Any, encode: Callable[[Any], str]) -> Call:
        params, method = self._methods.read_params(given)
        if method:
            return Call(data, params, self._predictions_of_method, (method,))
        return Call(data, params, encode)

    def _cast(self, table: Any) -> Any:
        """Lets MLflow cast the columns that do not have their type yet. It takes long for each."""
        schema = self._schema
        if schema.has_input_names() and not schema.is_tensor_spec():
            dtypes = dict(zip(table.columns, table.dtypes, strict=True))
            pending = [spec for spec in schema.inputs if spec.name in dtypes and not _has_type(spec, dtypes[spec.name])]
            if not pending:
                return table
            schema = Schema(pending)
        return cast_df_types_according_to_schema(table, schema)

    def _table_in_csv(self, body: bytes) -> Any:
        table = self._csv.read(body)
        self._types.convert_table(table)
        if self._schema and (self._schema.is_tensor_spec() or not self._converts):
            return self._cast(table)
        return self._decoded(table, is_csv=True)

    def _predictions_of_method(self, results: Json) -> str:
        if PROBABILITIES in results:
            answer = {"predictions": np.asarray(results[PROBABILITIES]).tolist(), "classes": self._methods.classes}
            return json.dumps(answer, default=str)
        return _predictions(*results.values())

    def _decoded(self, data: Any, *, is_csv: bool) -> Any:
        """Returns the data with bytes in place of base64. MLflow does that only for its two formats of tables."""
        if isinstance(data, dict):
            return {name: bytes_of(value, name) if name in self._binary else value for name, value in data.items()}
        if isinstance(data, list):
            return [self._decoded(row, is_csv=False) for row in data]
        if is_csv:
            names = [name for name in data.columns if name in self._binary]
            return data.assign(**{name: bytes_of(data[name].to_numpy(object), name) for name in names})
        if isinstance(data, np.ndarray | bytes):
            return bytes_of(data, self._binary[0] or 0)
        return data


def _media_type(content_type: str) -> str:
    media_type, *options = map(str.strip, content_type.lower().split(";"))
    if media_type not in (_JSON, _CSV, _PARQUET):
        raise RefusedError(
            415, f"The content type must be {_JSON}, {_CSV} or {_PARQUET}. Send a file in JSON, as base64."
        )
    if any(option != "charset=utf-8" for option in options):
        raise RefusedError(415, "The content type has a parameter other than charset=utf-8. Send UTF-8.")
    return media_type


def _has_type(spec: Any, dtype: Any) -> bool:
    return hasattr(spec.type, "to_numpy") and dtype.kind in "bifM" and dtype == spec.type.to_numpy()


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
