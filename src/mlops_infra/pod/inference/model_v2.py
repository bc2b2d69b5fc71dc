"""The Open Inference Protocol at `/v2`. Dates are texts in ISO 8601, bytes are base64, and objects are JSON texts."""

from __future__ import annotations

import base64
import json
from datetime import date
from functools import partial
from typing import Any

import numpy as np
import pandas as pd
from mlflow.utils.proto_json_utils import NumpyEncoder

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.order import ServedModel
from mlops_infra.pod.inference.model_calls import Call, RefusedError, Request
from mlops_infra.pod.inference.model_methods import LABELS, PROBABILITIES, Methods, listed
from mlops_infra.pod.inference.model_values import InputTypes, bytes_of

_TYPES = {"BOOL": "bool", "BYTES": "object", **{f"FP{bits}": f"float{bits}" for bits in (16, 32, 64)}}
_TYPES |= {f"{kind.upper()}{bits}": f"{kind}{bits}" for kind in ("int", "uint") for bits in (8, 16, 32, 64)}
_DATATYPES = {own: name for name, own in _TYPES.items()}
_OF_COLUMNS = {"boolean": "BOOL", "integer": "INT32", "long": "INT64", "float": "FP32", "double": "FP64"}
_OF_CLIENTS = {"content_type", "headers", "binary_data_output", "priority", "timeout"}
"""The parameters that the clients of MLServer and Triton add. They do not change a prediction."""
_CLASSES = "classes"


class OpenInference:
    def __init__(self, served: ServedModel, metadata: Any, methods: Methods, *, is_strict: bool) -> None:
        self._served = served
        self._metadata = metadata
        self._schema = methods.metadata.get_input_schema()
        self._methods = methods
        self._is_strict = is_strict
        self._types = InputTypes(self._schema if is_strict else None)

    def description(self) -> Json:
        inputs = _described(self._metadata.get_input_schema(), "input")
        outputs = _described(self._metadata.get_output_schema(), "output")
        if classes := self._methods.classes:
            outputs.append({"name": PROBABILITIES, "datatype": "FP64", "shape": [-1, len(classes)]})
            outputs.append({"name": _CLASSES, "datatype": _tensor("", classes)["datatype"], "shape": [len(classes)]})
        names = {"name": self._served.name, "versions": [self._served.version], "platform": "mlflow"}
        return {**names, "inputs": inputs, "outputs": outputs}

    def read(self, request: Request) -> Call:
        """Raises RefusedError, ValueError, or another error of numpy or pandas, for a wrong request."""
        try:
            asked = json.loads(request.body)
        except ValueError:
            # Clients of this protocol send JSON under any content type.
            if request.content_type.lower().startswith("application/json"):
                raise
            raise RefusedError(415, "The body is not JSON. Send application/json, with files in base64.") from None
        try:
            arrays = {tensor["name"]: _array(tensor) for tensor in asked["inputs"]}
        except (KeyError, TypeError):
            arrays = {}
        if not arrays:
            raise ValueError(f"each of `inputs` needs a name, a shape, data, and a datatype of {', '.join(_TYPES)}")
        params, method = self._methods.read_params(self._for_the_model(asked.get("parameters") or {}))
        head = {"model_name": self._served.name, "model_version": self._served.version, "id": asked.get("id", "")}
        data = self._input(arrays)
        if isinstance(data, pd.DataFrame):
            self._types.convert_table(data)
        names = _names_of_outputs(asked) if self._is_strict else []
        if method and not names:
            names = [method]
        if not names:
            return Call(data, params or None, lambda result: json.dumps(head | {"outputs": _outputs(result)}))
        sources = {name: self._method_for(name, method) for name in names}
        methods = tuple(sorted(set(sources.values())))
        return Call(data, params or None, partial(self._chosen_outputs, head, sources), methods)

    def _for_the_model(self, parameters: Json) -> Json:
        ignored = _OF_CLIENTS if self._is_strict else parameters
        return {key: value for key, value in parameters.items() if key in self._methods.params or key not in ignored}

    def _method_for(self, output: str, chosen: str) -> str:
        if self._methods.classes and output in (LABELS, PROBABILITIES):
            return output
        if self._methods.classes and output == _CLASSES:
            return PROBABILITIES
        return chosen

    def _chosen_outputs(self, head: Json, sources: dict[str, str], results: Json) -> str:
        outputs = [self._output(name, results[method]) for name, method in sources.items()]
        return json.dumps(head | {"outputs": outputs})

    def _output(self, name: str, result: Any) -> Json:
        """Raises RefusedError. Only the result tells which outputs there are, because a signature need not."""
        if self._methods.classes and name == _CLASSES:
            return _tensor(name, self._methods.classes)
        if self._methods.classes and name == PROBABILITIES:
            return _tensor(name, np.asarray(result, float))
        columns = {str(key): values for key, values in _named(result).items()}
        if name in columns:
            return _tensor(name, columns[name])
        described = [output["name"] for output in self.description()["outputs"]]
        if len(columns) == 1 and name in (LABELS, *described[:1]):
            return _tensor(name, *columns.values())
        known = [*columns, LABELS, PROBABILITIES, _CLASSES] if self._methods.classes else columns
        raise RefusedError(400, f"The model has no output {name!r}. Ask for {listed(known)}, or leave out `outputs`.")

    def _input(self, arrays: dict[str, Any]) -> Any:
        schema, (first, *others) = self._schema, arrays.values()
        if schema is None:
            is_column = self._methods.kind.reads_own_input and first.dtype == object and first.ndim == 1
            if not others and not is_column:
                return first
            are_columns = all(array.shape == (len(first),) for array in arrays.values())
            return pd.DataFrame(arrays) if are_columns else arrays
        if schema.is_tensor_spec():
            if not schema.has_input_names():
                return self._types.convert(first).astype(schema.numpy_types()[0], casting="same_kind")
            arrays = self._types.convert(arrays)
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
        if self._is_strict:
            # InputTypes reads the times.
            kinds = {name: kind for name, kind in kinds.items() if kind != "datetime"}
        return pd.DataFrame({name: _column(name, array, kinds.get(name, "")) for name, array in arrays.items()})


def _names_of_outputs(asked: Json) -> list[str]:
    try:
        return [str(output["name"]) for output in asked.get("outputs") or ()]
    except (KeyError, TypeError):
        raise ValueError("each of `outputs` needs a name") from None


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


def _column(name: str, array: Any, kind: str) -> Any:
    if kind == "nested":
        return [_nested(value) for value in array.tolist()]
    values = array.reshape(len(array))
    if kind == "datetime":
        return pd.to_datetime(values).astype("datetime64[ns]")
    if kind == "binary":
        return bytes_of(values, name).tolist()
    return values


def _nested(value: Any) -> Any:
    return json.loads(value) if isinstance(value, str) and value.startswith(("[", "{")) else value


def _named(result: Any) -> Any:
    return result if isinstance(result, dict | pd.DataFrame) else {"output-0": result}


def _outputs(result: Any) -> list[Json]:
    return [_tensor(str(name), values) for name, values in _named(result).items()]


def _tensor(name: str, values: Any) -> Json:
    if isinstance(values, list) and any(isinstance(value, str | bytes | dict) for value in values):
        values = pd.Series(values, dtype=object)
    elif isinstance(values, list) and len({value.shape for value in values if isinstance(value, np.ndarray)}) > 1:
        values = pd.Series([value.tolist() for value in values], dtype=object)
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
