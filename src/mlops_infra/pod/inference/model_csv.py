"""Reads a CSV body, so that the model gets the values which the same rows have in JSON.

With its defaults pandas takes the text NA for a gap, drops leading zeros, and shifts rows that end with a comma.
"""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Callable, Iterator
from io import StringIO
from typing import Any

import numpy as np
import pandas as pd

from mlops_infra.pod.inference.kinds.base import Kind
from mlops_infra.pod.inference.model_calls import RefusedError
from mlops_infra.pod.inference.model_columns import as_numbers, names_in

_INDEX = "Unnamed: 0"
"""pandas' name for a first column without one, which is how `to_csv` writes the index."""
_PADDED = re.compile(r"0\d")
_NUMBER = re.compile(r"-?\d+(\.\d+)?([eE][-+]?\d+)?")


class CsvReader:
    def __init__(self, schema: Any, kind: Kind) -> None:
        self._schema = schema
        self._kind = kind
        self._names = names_in(schema)
        # A picture in base64 is longer than the usual limit of a field.
        csv.field_size_limit(2**31 - 1)

    def read(self, body: bytes) -> Any:
        """Returns a DataFrame. Raises RefusedError."""
        try:
            text = body.decode(json.detect_encoding(body)).strip("\r\n")
        except UnicodeDecodeError as error:
            line = body.count(b"\n", 0, error.start) + 1
            raise RefusedError(400, f"Line {line} of the CSV is not UTF-8. Save it as UTF-8.") from None
        if "\0" in text:
            raise RefusedError(400, "The CSV has a NUL character, at which its field would end. Send JSON.")
        rows = _rows_in(text)
        header = self._header(next(rows, (1, []))[1])
        has_index = header[0] == _INDEX and len(header) > 1 and _INDEX not in self._names
        names = header[1:] if has_index else header
        types = {name: self._type_of(name, position) for position, name in enumerate(names)}
        for name in _check_rows(rows, header, {name for name in names if not types[name]}):
            types[name] = "text"

        def parse(columns: list[str], **options: Any) -> Any:
            # In a single column, an empty line is a row with an empty field.
            shape = {"names": header, "header": 0, "index_col": False, "skip_blank_lines": len(header) > 1}
            return pd.read_csv(StringIO(text, newline=""), usecols=columns, **shape, **options)

        columns = self._columns(parse, types)
        return pd.DataFrame({name: columns[name] for name in names})

    def _header(self, fields: list[str]) -> list[str]:
        if len(fields) == 1 and fields[0] not in self._names and {";", "\t", "|"} & set(fields[0]):
            raise RefusedError(400, "Line 1 of the CSV does not separate its columns by commas. Save it with commas.")
        while fields and not fields[-1]:
            fields.pop()
        # pandas numbers the columns of an array.
        are_numbers = all(_NUMBER.fullmatch(field) for field in fields)
        if not fields or (are_numbers and not self._names and fields != [str(n) for n in range(len(fields))]):
            raise RefusedError(400, "Line 1 of the CSV does not name the columns. Add a header.")
        header = [field or f"Unnamed: {position}" for position, field in enumerate(fields)]
        if len(set(header)) < len(header):
            twice = pd.Index(header)[pd.Index(header).duplicated()][0]
            raise RefusedError(400, f"The CSV has the column {twice!r} twice. Send it once.")
        return header

    def _type_of(self, name: str, position: int) -> str:
        """Returns a ColumnType, "whole", "time", or the name of a float type. Without one, the values have to tell."""
        if not self._schema:
            return self._kind.column_type(name)
        if self._names:
            spec = self._schema.input_dict().get(name)
        elif self._schema.is_tensor_spec():
            spec = self._schema.inputs[0]
        else:
            spec = dict(enumerate(self._schema.inputs)).get(position)
        if spec is None:
            return ""
        dtype = spec.type.to_numpy() if hasattr(spec.type, "to_numpy") else spec.type
        if not isinstance(dtype, np.dtype):
            return ""
        # InputTypes converts the whole numbers, the booleans and the times.
        return {"f": str(dtype.name), "b": "whole", "i": "whole", "u": "whole", "M": "time"}.get(dtype.kind, "text")

    def _columns(self, parse: Callable[..., Any], types: dict[str, str]) -> dict[str, Any]:
        columns = {}
        if others := [name for name in types if types[name] != "text"]:
            times = {name: object for name in others if types[name] == "time"}
            for name, column in parse(others, dtype=times, float_precision="round_trip").items():
                if types[name].startswith("float"):
                    columns[name] = as_numbers(column).astype(types[name])
                elif types[name] == "number" and not _has_booleans(column):
                    columns[name] = as_numbers(column)
                elif types[name] or _has_booleans(column) or (column.dtype.kind in "iuf" and column.notna().any()):
                    columns[name] = column
        if texts := [name for name in types if name not in columns]:
            for name, column in parse(texts, dtype=str, keep_default_na=False, na_values=[""]).items():
                if self._kind.takes_only_texts:
                    columns[name] = column.fillna("")
                elif column.isna().all():
                    columns[name] = column.astype(object if types[name] else float)
                else:
                    columns[name] = column
        return columns


def _has_booleans(column: Any) -> bool:
    return bool(pd.api.types.infer_dtype(column) == "boolean")


def _rows_in(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yields the fields of each row, with the number of its line."""
    reader = csv.reader(StringIO(text, newline=""), strict=True)
    try:
        for fields in reader:
            yield reader.line_num, fields
    except csv.Error as error:
        raise RefusedError(400, f"Line {reader.line_num} of the CSV has a wrong quote: {error}.") from None


def _check_rows(rows: Iterator[tuple[int, list[str]]], header: list[str], untyped: set[str]) -> set[str]:
    """Raises RefusedError unless each row fits the header. Returns those of `untyped` that have leading zeros."""
    positions = {name: position for position, name in enumerate(header) if name in untyped}
    padded: set[str] = set()
    for line, fields in rows:
        if not fields:
            continue
        if len(fields) < len(header) or any(fields[len(header) :]):
            raise RefusedError(
                400,
                f"Line {line} of the CSV has {len(fields)} fields, but its header has {len(header)}. "
                "Send a field for each column, and put quotes around one that has a comma.",
            )
        padded.update(name for name, position in positions.items() if _PADDED.match(fields[position]))
    return padded
