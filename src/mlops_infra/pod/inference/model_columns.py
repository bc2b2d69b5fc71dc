"""Makes one column, or a table, of the values of a request in any format. Messages count rows from 1."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import pandas as pd

from mlops_infra.pod.inference.model_calls import RefusedError


def place(row: int, column: Any = None) -> str:
    """Returns the beginning of a sentence about a value. `row` counts from 0."""
    if isinstance(column, str):
        return f"Row {row + 1} of the column {column!r}"
    if column is None:
        return f"Row {row + 1}"
    return f"Row {row + 1} of the column {column}"


def is_by_name(data: Any) -> bool:
    """Whether the input is a table, columns by name, or a list of records."""
    if isinstance(data, list):
        return bool(data) and all(isinstance(row, dict) for row in data)
    return isinstance(data, pd.DataFrame | dict)


def as_table(data: Any) -> Any:
    """Returns a DataFrame. A list of plain values is one column. Raises RefusedError."""
    if isinstance(data, dict):
        data = {name: _flat(values) for name, values in data.items()}
        if not any(isinstance(values, list | np.ndarray) for values in data.values()):
            data = [data]
    elif not isinstance(data, pd.DataFrame | list | np.ndarray):
        data = [data]
    try:
        table = data if isinstance(data, pd.DataFrame) else pd.DataFrame(data)
    except (ValueError, TypeError, AttributeError):
        raise RefusedError(400, "The input is not a table. Send rows of the same form and length.") from None
    if table.empty:
        raise RefusedError(400, "The input has no rows. Send at least one.")
    return table


def _flat(values: Any) -> Any:
    """Clients of /v2 often give a column the shape [rows, 1]."""
    if isinstance(values, np.ndarray) and values.shape[1:] == (1,):
        return values[:, 0]
    return values


def only_column(data: Any, names: Sequence[Any] = ()) -> tuple[list[Any], str | None]:
    """Returns the values for a model with one input, and the name under which they came. Raises RefusedError.

    Of several columns it takes the one in `names`, which are those of the signature.
    """
    if isinstance(data, list) and data and all(isinstance(value, str) for value in data):
        return data, None
    table = as_table(data)
    columns = [name for name in table.columns if name in names] or list(table.columns)
    if len(columns) > 1:
        raise RefusedError(400, f"The model takes one column, but the input has {len(columns)}. Send only one.")
    return table[columns[0]].tolist(), columns[0] if isinstance(columns[0], str) else None


def checked_texts(values: list[Any], column: str | None) -> list[str]:
    for row, value in enumerate(values):
        if not isinstance(value, str):
            raise RefusedError(400, f"{place(row, column)} is not a text. Send a text, which may be empty.")
    return values


def names_in(schema: Any) -> list[Any]:
    return schema.input_names() if schema and schema.has_input_names() else []


def as_numbers(column: Any) -> Any:
    """Returns a Series as numbers with gaps. Raises RefusedError."""
    if column.dtype.kind in "biuf":
        return column
    values = column.to_numpy(object)
    numbers = np.full(len(values), np.nan)
    for row in np.flatnonzero(pd.notna(values)):
        try:
            numbers[row] = float(values[row])
        except (ValueError, TypeError, OverflowError):
            raise RefusedError(400, f"{place(row, column.name)} is not a number. Send one like 1234.5.") from None
    return pd.Series(numbers, index=column.index, name=column.name)


def first_cell(marks: Any) -> str:
    """Returns the place of the first true value in a DataFrame of booleans, or nothing."""
    for row, position in np.argwhere(marks.to_numpy(bool))[:1]:
        return place(row, marks.columns[position])
    return ""
