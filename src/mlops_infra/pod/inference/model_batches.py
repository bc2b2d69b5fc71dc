"""Joins the inputs of several requests into one, and splits the prediction again.

Only inputs of one form are joined, so that no value changes its type because of another request.
"""

from __future__ import annotations

import json
from collections.abc import Hashable, Sequence
from itertools import accumulate, pairwise
from typing import Any

import numpy as np
import pandas as pd

from mlops_infra.pod.inference.model_calls import Call


class SplitError(ValueError):
    """A result cannot be shared out. The text says what it has instead."""


def form_of(call: Call, *, has_nested_columns: bool) -> Hashable | None:
    """Returns what two calls must share to be joined, or None if this one has no rows."""
    if has_nested_columns and not isinstance(call.data, pd.DataFrame | list):
        return None  # MLflow takes all of such an input as one row.
    form = _form(call.data)
    return form and (form, call.methods, json.dumps(call.params, sort_keys=True))


def _form(data: Any) -> Hashable | None:
    if isinstance(data, np.ndarray) and data.ndim and len(data):
        # Texts of any length go together.
        return "array", data.dtype.kind if data.dtype.kind == "U" else data.dtype.str, data.shape[1:]
    if isinstance(data, pd.DataFrame) and len(data) and _is_numbered(data):
        return "table", tuple(data.columns), tuple(map(repr, data.dtypes))
    if isinstance(data, dict) and data:
        forms = tuple((name, _form(values)) for name, values in data.items() if isinstance(values, np.ndarray))
        is_whole = len(forms) == len(data) and all(form for _, form in forms)
        if is_whole and len({len(values) for values in data.values()}) == 1:
            return "columns", forms
    if isinstance(data, list) and len(kinds := {_kind(row) for row in data}) == 1:
        return "list", kinds.pop()
    return None


def _kind(row: Any) -> Hashable:
    if isinstance(row, dict):
        return tuple((name, type(value).__name__) for name, value in row.items())
    return type(row).__name__


def _is_numbered(table: Any) -> bool:
    return bool(table.index.equals(pd.RangeIndex(len(table))))


def rows_in(data: Any) -> int:
    return len(next(iter(data.values())) if isinstance(data, dict) else data)


def has_rows(result: Any, count: int) -> bool:
    """Whether a result has this many rows, or each of its outputs has."""
    if isinstance(result, dict):
        return all(has_rows(values, count) for values in result.values())
    if isinstance(result, list) and result and all(isinstance(values, np.ndarray) for values in result):
        # These are the probabilities for each of several targets.
        return len(result) == count or all(has_rows(values, count) for values in result)
    if isinstance(result, list):
        return len(result) == count
    return tuple(getattr(result, "shape", ()))[:1] == (count,)


def joined(inputs: Sequence[Any]) -> Any:
    """Returns a copy, so the model cannot change the inputs themselves."""
    first = inputs[0]
    if isinstance(first, np.ndarray):
        return np.concatenate(inputs)
    if isinstance(first, pd.DataFrame):
        return pd.concat(inputs, ignore_index=True)
    if isinstance(first, dict):
        return {name: joined([columns[name] for columns in inputs]) for name in first}
    return [dict(row) if isinstance(row, dict) else row for rows in inputs for row in rows]


def split(result: Any, sizes: Sequence[int]) -> list[Any]:
    """Returns each input's part of the result. Raises SplitError unless that has one row for each of theirs."""
    if isinstance(result, dict) and result:
        parts = [split(values, sizes) for values in result.values()]
        return [dict(zip(result, own, strict=True)) for own in zip(*parts, strict=True)]
    is_table = isinstance(result, pd.DataFrame | pd.Series)
    has_rows = is_table or isinstance(result, list) or (isinstance(result, np.ndarray) and result.ndim > 0)
    if not has_rows or len(result) != sum(sizes):
        raise SplitError("does not have one row for each row of the input")
    if is_table and not _is_numbered(result):
        raise SplitError("has a different index than the input, so its rows may be in another order")
    bounds = list(pairwise(accumulate(sizes, initial=0)))
    if is_table:
        return [result.iloc[start:end].reset_index(drop=True) for start, end in bounds]
    return [result[start:end] for start, end in bounds]
