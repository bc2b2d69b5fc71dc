"""The models of PyTorch and ONNX."""

from __future__ import annotations

import re
from typing import Any

import numpy as np
import pandas as pd

from mlops_infra.common.json_types import Json
from mlops_infra.pod.inference.kinds.base import Kind, Method
from mlops_infra.pod.inference.kinds.embeddings import OutOfRangeError, guard_graph, guard_modules
from mlops_infra.pod.inference.model_calls import RefusedError
from mlops_infra.pod.inference.model_columns import as_table, is_by_name, place

_ONNX_RANGE = re.compile(r"idx=(-?\d+) must be within the inclusive range \[-?\d+, ?(\d+)\]")
_ONNX_MISTAKES = ("for input: ", "Unexpected input data type", "are missing from input feed")


class _Module(Kind):
    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        try:
            return self._compute(method, data, params)
        except OutOfRangeError as error:
            _refuse_id(data, error.index, error.size)
            raise

    def _compute(self, method: Method, data: Any, params: Json | None) -> Any:
        return method(data, params)


class PickledModule(_Module):
    """A module of PyTorch with its own code, which may aggregate its rows."""

    def __init__(self, module: Any, *, has_signature: bool) -> None:
        import torch

        super().__init__(module)
        guard_modules(module)
        weights = {parameter.dtype for parameter in module.parameters()}
        self._needs_cast = not has_signature and weights == {torch.float32}

    def prepare(self, data: Any) -> Any:
        # Without a signature the floats of JSON have 64 bits.
        if self._needs_cast and isinstance(data, np.ndarray) and data.dtype == np.float64:
            return data.astype(np.float32)
        return data


class ExportedModule(_Module):
    """A module of PyTorch in the format pt2. An example of one row fixes its graph at one row."""

    def __init__(self, module: Any) -> None:
        super().__init__(module)
        nodes = list(module.graph.nodes)
        self._shape = _shape_of(next(node for node in nodes if node.op == "placeholder"))
        self.takes_one_row = self._shape[:1] == (1,)
        rows = _shape_of(next(iter(nodes[-1].all_input_nodes), None))[:1]
        self.answers_each_row = bool(rows) and rows == self._shape[:1] and not isinstance(rows[0], int)
        guard_graph(module)

    def _compute(self, method: Method, data: Any, params: Json | None) -> Any:
        if not isinstance(data, np.ndarray) or data.ndim != len(self._shape):
            return method(data, params)
        if data.ndim and not len(data):
            raise RefusedError(400, "The input has no rows. Send at least one.")
        for axis, (size, given) in enumerate(zip(self._shape, data.shape, strict=True)):
            if isinstance(size, int) and size != given and not (axis == 0 and self.takes_one_row):
                raise RefusedError(400, f"The model takes {size} values along axis {axis}, but the input has {given}.")
        if not self.takes_one_row or len(data) == 1:
            return method(data, params)
        results = [method(data[row : row + 1], params) for row in range(len(data))]
        # A model that ends with `squeeze()` has dropped the axis of the rows.
        return np.concatenate(results) if results[0].shape[:1] == (1,) else np.stack(results)


def _shape_of(node: Any) -> tuple[int | str, ...]:
    """Returns the sizes of a node's tensor, with the name of its symbol for a size that is free."""
    shape = getattr(getattr(node, "meta", {}).get("val"), "shape", ())
    return tuple(int(str(size)) if str(size).isdigit() else str(size) for size in shape)


class OnnxSession(Kind):
    def __init__(self, session: Any) -> None:
        super().__init__(session)
        firsts = {next(iter(tensor.shape), None) for tensor in (*session.get_inputs(), *session.get_outputs())}
        # Only a name says that the first axes are the same.
        self.answers_each_row = len(firsts) == 1 and isinstance(firsts.pop(), str)

    def predict(self, method: Method, data: Any, params: Json | None) -> Any:
        try:
            if is_by_name(data) and not isinstance(data, dict):
                return self._predict_table(method, as_table(data), params)
            return method(data, params)
        except Exception as error:
            if found := _ONNX_RANGE.search(str(error)):
                _refuse_id(data, int(found[1]), int(found[2]) + 1)
            elif any(words in str(error) for words in _ONNX_MISTAKES):
                raise RefusedError(400, f"The input does not fit the model: {error}") from None
            raise

    def _predict_table(self, method: Method, table: Any, params: Json | None) -> Any:
        """MLflow would make a row of each number, also where a row has several."""
        names = [tensor.name for tensor in self.raw.get_inputs()]
        if len(names) == 1:
            outputs = method(table.to_numpy(), params)
        else:
            outputs = method({name: table[name].to_numpy() for name in names if name in table}, params)
        columns = {}
        for name, values in outputs.items():
            array = np.asarray(values)
            if array.shape[:1] == (len(table),) and array.size > len(table):
                columns[name] = array.tolist()
            else:
                columns[name] = array.reshape(-1)
        return pd.DataFrame(columns)


def _refuse_id(data: Any, index: int, size: int) -> None:
    """Raises RefusedError if the input has this index. One that the model has computed is its own failure."""
    inputs = data if isinstance(data, dict) else {None: data}
    for name, values in inputs.items():
        for row, *_ in np.argwhere(np.atleast_1d(np.asarray(values) == index))[:1]:
            raise RefusedError(
                400, f"{place(row, name)} has an id that the model does not know. Send ids from 0 to {size - 1}."
            ) from None
