"""MLflow's protocol at `/invocations`. MLflow's own code reads the requests, after our conversions, and answers."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from io import StringIO
from typing import Any

import numpy as np
import pandas as pd
from mlflow.pyfunc import scoring_server
from mlflow.types import Schema
from mlflow.utils.proto_json_utils import cast_df_types_according_to_schema

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.model_calls import Call, RefusedError, Request
from mlops_infra.pod.inference.model_methods import METHOD, PROBABILITIES, Methods
from mlops_infra.pod.inference.model_values import InputTypes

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
    def __init__(self, metadata: Any, methods: Methods, *, is_strict: bool) -> None:
        self._metadata, self._schema = metadata, metadata.get_input_schema()
        self._methods = methods
        self._is_strict = is_strict
        columns = self._schema.inputs if self._schema and not _is_from_type_hint(metadata) else []
        self._binary = [column.name for column in columns if getattr(column.type, "name", "") == "binary"]
        is_one_tensor = len(columns) == 1 and self._schema.is_tensor_spec() and not self._schema.has_input_names()
        self._array_type = columns[0].type if is_one_tensor else None
        self._converts = is_strict and bool(columns)
        self._types = InputTypes(self._schema if self._converts else None)

    def read(self, request: Request) -> Call:
        """Raises RefusedError, or whatever MLflow raises for a wrong request."""
        media_type = _media_type(request.content_type)
        if media_type == "application/json" and isinstance(asked := json.loads(request.body), dict):
            return self._call_in_json(asked)
        if "parquet" in media_type:
            return self._call(request.body, media_type, is_table=True)
        # Earlier releases of MLflow take only text.
        text = request.body.decode(json.detect_encoding(request.body))
        if media_type == "text/csv" and self._converts and not self._schema.is_tensor_spec():
            return Call(self._decoded(self._table_in_csv(text), is_csv=True), None, _predictions)
        return self._call(text, media_type, is_table=False)

    def _call_in_json(self, asked: Json) -> Call:
        if self._array_type is not None:
            # MLflow's way takes longer than a row's share of a batch.
            match asked:
                case {"inputs": [list(), *_] as rows, **others} if not others:
                    return Call(self._types.array_of(rows, self._array_type), None, _predictions)
        if self._is_strict and asked.keys() & (_TABLES | _TENSORS) and (METHOD in asked or asked.get("parameters")):
            raise RefusedError(400, "/invocations reads parameters only in `params`. Send them there.")
        for key in asked.keys() & _TENSORS:
            asked[key] = self._types.convert(asked[key])
        return self._call(asked, "application/json", is_table=bool(asked.keys() & _TABLES))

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
        params, method = self._methods.read_params(recorder.params)
        if method:
            return Call(data, params, self._predictions_of_method, (method,))
        # The answers to chat requests are not wrapped in an object with `predictions`.
        return Call(data, params, _unwrapped if trial.response == "0" else _predictions)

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

    def _table_in_csv(self, text: str) -> Any:
        """MLflow's way cannot read times, and lets whole numbers overflow."""
        dtypes = {}
        for name, dtype in zip(self._schema.input_names(), map(np.dtype, self._schema.pandas_types()), strict=True):
            if dtype.kind not in "bi":
                dtypes[name] = object if dtype.kind == "M" else dtype
        table = pd.read_csv(StringIO(text), dtype=dtypes)
        self._types.convert_table(table)
        return table

    def _predictions_of_method(self, results: Json) -> str:
        if PROBABILITIES in results:
            answer = {"predictions": np.asarray(results[PROBABILITIES]).tolist(), "classes": self._methods.classes}
            return json.dumps(answer, default=str)
        return _predictions(*results.values())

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


def _media_type(content_type: str) -> str:
    if ";" not in content_type:
        return content_type.strip()
    media_type, *options = map(str.strip, content_type.split(";"))
    if any(option.lower() != "charset=utf-8" for option in options):
        raise RefusedError(415, "The content type has a parameter other than charset=utf-8. Send UTF-8.")
    return media_type


def _has_type(spec: Any, dtype: Any) -> bool:
    return hasattr(spec.type, "to_numpy") and dtype.kind in "bifM" and dtype == spec.type.to_numpy()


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
