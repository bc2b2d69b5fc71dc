"""Serves the MLflow model in the working folder by `/invocations` and the Open Inference Protocol.

MLflow's own server answers 400 when a model fails, so a canary could not tell that from a caller's mistake.
"""

from __future__ import annotations

import json
import logging
import os
import re
import signal
import sys
from pathlib import Path
from threading import Lock
from typing import Any

import mlflow.pyfunc
import numpy as np
import pandas as pd
from mlflow.pyfunc import scoring_server

from .gateway import Handler, WebServer
from .web import Json

_LOG = logging.getLogger("mlops")
_TYPES = {"BOOL": "bool", "BYTES": "object", **{f"FP{bits}": f"float{bits}" for bits in (16, 32, 64)}}
_TYPES |= {f"{kind.upper()}{bits}": f"{kind}{bits}" for kind in ("int", "uint") for bits in (8, 16, 32, 64)}


class ModelFailure(BaseException):
    """The model has failed on input that fits its signature. It is no Exception, which MLflow would catch."""


class Model:
    def __init__(self) -> None:
        self._model = mlflow.pyfunc.load_model(".")
        self.metadata = self._model.metadata
        self.schema = self.metadata.get_input_schema()
        # Models need not be thread-safe.
        self.lock = Lock()

    def predict(self, data: Any, params: Json | None = None) -> Any:
        try:
            with self.lock:
                return self._model.predict(data, params=params)
        except Exception as error:
            if getattr(error, "error_code", "") == "INVALID_PARAMETER_VALUE" or "enforce schema" in str(error):
                raise
            _LOG.exception("the model has failed")
            raise ModelFailure(f"{type(error).__name__}: {error}") from error

    def invoke(self, body: bytes, kind: str) -> tuple[int, str]:
        if "json" in kind and self.schema and self.schema.has_input_names() and not self.schema.is_tensor_spec():
            rows = _rows(json.loads(body))
            for column in self.schema.inputs:
                if datatype := {"boolean": "BOOL", "integer": "INT32", "long": "INT64"}.get(
                    getattr(column.type, "name", "")
                ):
                    _array(
                        column.name, [row[column.name] for row in rows if row.get(column.name) is not None], datatype
                    )
        answer = scoring_server.invocations(body.decode(), kind, self, self.schema)
        return answer.status, answer.response if answer.status == 200 else json.dumps({"error": answer.response})

    def infer(self, request: Json) -> list[Json]:
        try:
            arrays = {
                one["name"]: _array(one["name"], one["data"], one["datatype"]).reshape(one["shape"])
                for one in request["inputs"]
            }
        except (KeyError, TypeError):
            raise ValueError(
                f"each of `inputs` needs a name, a shape, data, and a datatype of {', '.join(_TYPES)}"
            ) from None
        known = {one.name for one in getattr(self.metadata.get_params_schema(), "params", ())}
        params = {name: value for name, value in (request.get("parameters") or {}).items() if name in known}
        result = self.predict(self._input(arrays), params or None)
        columns = result if isinstance(result, dict | pd.DataFrame) else {"output-0": result}
        return [_tensor(str(name), np.asarray(values)) for name, values in columns.items()]

    def _input(self, arrays: dict[str, Any]) -> Any:
        schema, (first, *others) = self.schema, arrays.values()
        if schema is None:
            are_columns = others and all(array.shape == (len(first),) for array in arrays.values())
            return pd.DataFrame(arrays) if are_columns else arrays if others else first
        if schema.is_tensor_spec():
            named = zip(schema.input_names(), schema.numpy_types(), strict=True)
            if schema.has_input_names():
                return {name: arrays[name].astype(kind, casting="same_kind") for name, kind in named}
            return first.astype(schema.numpy_types()[0], casting="same_kind")
        if not others and first.ndim == 2 and first.shape[1] == len(schema.inputs):
            return pd.DataFrame(first, columns=schema.input_names())
        return pd.DataFrame({name: array.reshape(len(array)) for name, array in arrays.items()})


def _rows(request: Json) -> list[Json]:
    """The values of a request to `/invocations` by the names of their columns, in those formats that have names."""
    if split := request.get("dataframe_split"):
        return [dict(zip(split.get("columns", ()), row, strict=False)) for row in split["data"]]
    found = request.get("dataframe_records") or request.get("instances") or request.get("inputs") or ()
    return [found] if isinstance(found, dict) else [row for row in found if isinstance(row, dict)]


def _array(name: str, data: list[Any], datatype: str) -> Any:
    """Refuses what MLflow and numpy would change without a word, such as "false" to true and 3.7 to 3."""
    array = np.array(data, _TYPES[datatype])
    if None in data or (array.dtype.kind in "biu" and array.tolist() != data):
        raise ValueError(f"{name} has a value that is no {datatype}")
    return array


def _datatype(kind: Any) -> str:
    return next((name for name, own in _TYPES.items() if own == kind.name), "BYTES")


def _tensor(name: str, array: Any) -> Json:
    kind, data = _datatype(array.dtype), array.ravel().tolist()
    if kind == "BYTES":
        data = [one if isinstance(one, str) else json.dumps(one, default=str) for one in data]
    return {"name": name, "shape": array.shape, "datatype": kind, "data": data}


def _described(schema: Any, prefix: str) -> list[Json]:
    pairs = enumerate(zip(schema.inputs, schema.numpy_types(), strict=True)) if schema else ()
    return [
        {
            "name": one.name or f"{prefix}-{n}",
            "datatype": _datatype(np.dtype(kind)),
            "shape": getattr(one, "shape", [-1]),
        }
        for n, (one, kind) in pairs
    ]


class Requests(Handler):
    model: Model
    name: str
    version: str

    def do_GET(self) -> None:  # noqa: N802 - http.server's name
        try:
            status, answer = self._answer(b"".join(self.body()))
        except ModelFailure as error:
            status, answer = 500, {"error": f"The model has failed: {error}"}
        except Exception as error:
            status, answer = 400, {"error": f"{type(error).__name__}: {error}"}
        self.reply(status, answer if isinstance(answer, str) else json.dumps(answer))

    do_POST = do_GET  # noqa: N815 - http.server's name

    def _answer(self, body: bytes) -> tuple[int, Json | str]:
        model = self.model
        path = re.sub(rf"^/v2/models/{self.name}(/versions/{self.version})?", "MODEL", self.path.partition("?")[0])
        match self.command, path.rstrip("/"):
            case "POST", "/invocations":
                return model.invoke(body, self.headers.get("Content-Type", ""))
            case "POST", "MODEL/infer":
                request = json.loads(body)
                about = {"model_name": self.name, "model_version": self.version, "id": request.get("id", "")}
                return 200, {**about, "outputs": model.infer(request)}
            case "GET", "MODEL":
                tensors = {
                    "inputs": _described(model.schema, "input"),
                    "outputs": _described(model.metadata.get_output_schema(), "output"),
                }
                return 200, {"name": self.name, "versions": [self.version], "platform": "mlflow", **tensors}
            case "GET", "/v2":
                return 200, {"name": "mlops", "version": mlflow.__version__, "extensions": []}
            case "GET", "/ping" | "/health" | "/v2/health/live" | "/v2/health/ready" | "MODEL/ready":
                return 200, {"name": self.name, "live": True, "ready": True}
        return 404, {"error": f"POST to /invocations or /v2/models/{self.name}/infer."}


def main(name: str, version: str, port: str) -> None:
    logging.basicConfig(format="%(asctime)s %(message)s")
    _LOG.setLevel(logging.INFO)
    Requests.model, Requests.name, Requests.version = Model(), name, version
    # This tries a version even if nobody calls its canary.
    if (example := Path("serving_input_example.json")).exists():
        Requests.model.invoke(example.read_bytes(), "application/json")

    def end(*_: object) -> None:
        with Requests.model.lock:
            os._exit(0)

    _LOG.info("version %s of the model is loaded", version)
    signal.signal(signal.SIGTERM, end)
    WebServer(("127.0.0.1", int(port)), Requests).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
