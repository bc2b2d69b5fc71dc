"""The Open Inference Protocol at `/v2`. Dates are texts in ISO 8601, bytes are base64, and objects are JSON texts."""

from __future__ import annotations

import base64
import json
from datetime import date
from typing import Any

import numpy as np
import pandas as pd
from mlflow.utils.proto_json_utils import NumpyEncoder

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.order import ServedModel
from mlops_infra.pod.inference.model_calls import Call, Request

_TYPES = {"BOOL": "bool", "BYTES": "object", **{f"FP{bits}": f"float{bits}" for bits in (16, 32, 64)}}
_TYPES |= {f"{kind.upper()}{bits}": f"{kind}{bits}" for kind in ("int", "uint") for bits in (8, 16, 32, 64)}
_DATATYPES = {own: name for name, own in _TYPES.items()}
_OF_COLUMNS = {"boolean": "BOOL", "integer": "INT32", "long": "INT64", "float": "FP32", "double": "FP64"}


class OpenInference:
    def __init__(self, served: ServedModel, metadata: Any) -> None:
        self._served, self._metadata, self._schema = served, metadata, metadata.get_input_schema()
        self._params = {param.name for param in getattr(metadata.get_params_schema(), "params", ())}

    def description(self) -> Json:
        inputs, outputs = _described(self._schema, "input"), _described(self._metadata.get_output_schema(), "output")
        names = {"name": self._served.name, "versions": [self._served.version], "platform": "mlflow"}
        return {**names, "inputs": inputs, "outputs": outputs}

    def read(self, request: Request) -> Call:
        """Raises ValueError, or another error of numpy or pandas, for a wrong request."""
        asked = json.loads(request.body)
        try:
            arrays = {tensor["name"]: _array(tensor) for tensor in asked["inputs"]}
        except (KeyError, TypeError):
            arrays = {}
        if not arrays:
            raise ValueError(f"each of `inputs` needs a name, a shape, data, and a datatype of {', '.join(_TYPES)}")
        params = {name: value for name, value in (asked.get("parameters") or {}).items() if name in self._params}
        head = {"model_name": self._served.name, "model_version": self._served.version, "id": asked.get("id", "")}
        return Call(
            self._input(arrays), params or None, lambda result: json.dumps(head | {"outputs": _outputs(result)})
        )

    def _input(self, arrays: dict[str, Any]) -> Any:
        schema, (first, *others) = self._schema, arrays.values()
        if schema is None:
            if not others:
                return first
            are_columns = all(array.shape == (len(first),) for array in arrays.values())
            return pd.DataFrame(arrays) if are_columns else arrays
        if schema.is_tensor_spec():
            if not schema.has_input_names():
                return first.astype(schema.numpy_types()[0], casting="same_kind")
            named = zip(schema.input_names(), schema.numpy_types(), strict=True)
            return {name: arrays[name].astype(kind, casting="same_kind") for name, kind in named}
        kinds = {column.name: _kind_of(column) for column in schema.inputs}
        is_table = not others and first.ndim == 2 and first.shape[1] == len(schema.inputs)
        if is_table and list(kinds.values()) != ["nested"]:
            if first.dtype != object:
                return pd.DataFrame(first, columns=schema.input_names())
            arrays = dict(zip(schema.input_names(), first.T, strict=True))
        if not schema.has_input_names():
            kinds = dict(zip(arrays, map(_kind_of, schema.inputs), strict=False))
        return pd.DataFrame({name: _column(array, kinds.get(name, "")) for name, array in arrays.items()})


def _array(tensor: Json) -> Any:
    """Refuses what numpy would change without a word, such as "false" to true and 3.7 to 3."""
    data, datatype = np.array(tensor["data"], object).ravel().tolist(), tensor["datatype"]
    kind = np.dtype(_TYPES[datatype])
    given = [value for value in data if value is not None]
    if kind.kind in "biu" and np.array(given, kind).tolist() != given:
        raise ValueError(f"{tensor['name']} has a value that is not {datatype}")
    if len(given) < len(data) and kind.kind != "f":
        # As in pandas, whole numbers with gaps are floats.
        kind = np.dtype(float if kind.kind in "iu" else object)
    try:
        return np.array(data, kind).reshape(tensor["shape"])
    except ValueError as error:
        raise ValueError(
            f"{tensor['name']} is not a tensor of {datatype} with the shape {tensor['shape']}: {error}"
        ) from None


def _kind_of(column: Any) -> str:
    """Returns MLflow's name for a column's type, and `nested` for arrays, objects and maps."""
    return str(getattr(column.type, "name", "nested"))


def _column(array: Any, kind: str) -> Any:
    if kind == "nested":
        return [_nested(value) for value in array.tolist()]
    values = array.reshape(len(array))
    if kind == "datetime":
        return pd.to_datetime(values).astype("datetime64[ns]")
    if kind == "binary":
        return [value if value is None else base64.b64decode(value) for value in values]
    return values


def _nested(value: Any) -> Any:
    return json.loads(value) if isinstance(value, str) and value.startswith(("[", "{")) else value


def _outputs(result: Any) -> list[Json]:
    columns = result if isinstance(result, dict | pd.DataFrame) else {"output-0": result}
    return [_tensor(str(name), values) for name, values in columns.items()]


def _tensor(name: str, values: Any) -> Json:
    if isinstance(values, list) and any(isinstance(value, str | bytes | dict) for value in values):
        values = pd.Series(values, dtype=object)
    array = np.asarray(values)
    datatype = _DATATYPES.get(array.dtype.name, "BYTES")
    if array.dtype.kind == "M":
        data = [_text(moment) for moment in pd.DatetimeIndex(array.ravel())]
    elif datatype == "BYTES":
        data = [_text(value) for value in array.ravel().tolist()]
    else:
        data = array.ravel().tolist()
    return {"name": name, "shape": array.shape, "datatype": datatype, "data": data}


def _text(value: Any) -> str | None:
    if isinstance(value, str):
        return value
    if isinstance(value, bytes | bytearray):
        return base64.b64encode(value).decode()
    if pd.isna(value) is True:
        return None
    if isinstance(value, date):
        return value.isoformat()
    try:
        return json.dumps(value, cls=NumpyEncoder)
    except TypeError:
        return json.dumps(value, default=str)


def _described(schema: Any, prefix: str) -> list[Json]:
    tensors = []
    for number, spec in enumerate(getattr(schema, "inputs", [])):
        if schema.is_tensor_spec():
            datatype, shape = _DATATYPES.get(spec.type.name, "BYTES"), spec.shape
        else:
            datatype, shape = _OF_COLUMNS.get(_kind_of(spec), "BYTES"), [-1]
        tensors.append({"name": spec.name or f"{prefix}-{number}", "datatype": datatype, "shape": shape})
    return tensors
