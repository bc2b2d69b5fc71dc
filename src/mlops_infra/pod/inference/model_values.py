"""Converts the values of a request to the types of the model's signature, and refuses those that would change.

MLflow and numpy make 3 of 3.7, true of "false", and a day in 1970 of a number of seconds. A refusal shows no value,
because a release prints it for the requests of other people.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, timezone
from decimal import Decimal
from functools import partial
from typing import Any

import numpy as np
import pandas as pd
from dateutil.parser import isoparse  # type: ignore[import-untyped]

from mlops_infra.pod.inference.model_calls import RefusedError

Converter = Callable[[Any], Any]
"""It takes a value, or a list or an array of values, and returns the same form. Raises RefusedError."""

_TRUTHS = dict.fromkeys(("true", "t", "yes", "y", "on", "1", "1.0"), True)
_TRUTHS |= dict.fromkeys(("false", "f", "no", "n", "off", "0", "0.0"), False)
_EXACT_FLOATS = 2**53
"""From here on, a float may be the rounded form of another whole number."""
_NANOSECONDS = re.compile(r"[.,]\d{6}(\d{1,3})")
_YEARS = range(1678, 2262)
"""Those that fit into MLflow's type for times."""


class _UnfitError(Exception):
    """The text says what a column has, and what to send instead."""


class InputTypes:
    """The converters for the inputs of a signature. Floats, texts and bytes need none."""

    def __init__(self, schema: Any) -> None:
        self._converters: dict[str | int, Converter] = {}
        self._has_names = bool(schema and schema.has_input_names())
        self._is_tensor = bool(schema and schema.is_tensor_spec())
        specs = schema.inputs if schema else []
        for position, spec in enumerate(specs):
            name = spec.name if self._has_names else position
            label = f"{'input' if self._is_tensor else 'column'} {name!r}"
            if converter := converter_for(spec.type, label, allows_gaps=not self._is_tensor):
                self._converters[name] = converter
        # MLflow gives values without a name the type of the first input.
        first = specs[0].name if self._has_names and len(specs) == 1 else 0
        self._of_unnamed_values = self._converters.get(first)

    def convert(self, data: Any) -> Any:
        """Takes columns or tensors by name, a list of rows, or the values of the only input."""
        if not self._converters:
            return data
        if isinstance(data, dict):
            return _convert_fields(self._converters, data)
        if isinstance(data, list) and any(isinstance(row, dict) for row in data):
            return _convert_fields(self._converters, data)
        return self._of_unnamed_values(data) if self._of_unnamed_values else data

    def array_of(self, rows: list[Any], dtype: Any) -> Any:
        """Returns the only tensor of a model."""
        if not isinstance(plain := self._of_unnamed_values, _Plain):
            return np.array(rows, dtype)
        array = plain.cast_without_loss(rows)
        return np.array(plain(rows), dtype) if array is None else array

    def convert_table(self, table: Any) -> None:
        for position, name in enumerate(table.columns):
            if self._has_names:
                converter = self._converters.get(name)
            else:
                converter = self._converters.get(0 if self._is_tensor else position)
            if not converter:
                continue
            if isinstance(table[name].dtype, pd.DatetimeTZDtype):
                table[name] = table[name].dt.tz_convert(None)
            values = table[name].to_numpy()
            if not isinstance(converter, _Plain):
                table[name] = _each(converter, values)
            elif (converted := converter(values)) is not values:
                table[name] = converted


def converter_for(kind: Any, label: str, *, allows_gaps: bool = True) -> Converter | None:
    """`kind` is a type of MLflow or of numpy. Returns None if its values need no conversion."""
    # Earlier releases of MLflow lack the classes of nested types.
    match type(kind).__name__:
        case "Array":
            of_items = converter_for(kind.dtype, label, allows_gaps=False)
            return partial(_convert_array, of_items) if of_items else None
        case "Map":
            of_items = converter_for(kind.value_type, label)
            return partial(_convert_map, of_items) if of_items else None
        case "Object":
            fields = {field.name: converter_for(field.dtype, f"{label}.{field.name!r}") for field in kind.properties}
            converters = {name: converter for name, converter in fields.items() if converter}
            return partial(_convert_fields, converters) if converters else None
        case "DataType":
            kind = kind.to_numpy()
    if isinstance(kind, np.dtype) and kind.kind in "biuM":
        return _Plain(kind, label, allows_gaps=allows_gaps)
    return None


def bytes_of(value: Any, column: Any) -> Any:
    """Decodes the base64 in a value of a binary column, or in a list of them. Raises RefusedError."""
    if isinstance(value, np.ndarray | list):
        # An array of numpy's own type for bytes would drop the zeros at their end.
        return np.frompyfunc(partial(bytes_of, column=column), 1, 1)(np.asarray(value))
    if not isinstance(value, str | bytes):
        return value
    try:
        return base64.b64decode(value)
    except ValueError:
        raise RefusedError(400, f"The column {column!r} has a value that is not base64. Send base64.") from None


# The next three pass a gap on, and a value of another form, which MLflow refuses.


def _convert_array(of_items: Converter, value: Any) -> Any:
    return of_items(value) if isinstance(value, list | np.ndarray) else value


def _convert_map(of_items: Converter, value: Any) -> Any:
    if isinstance(value, dict):
        return {key: of_items(item) for key, item in value.items()}
    if isinstance(value, list | np.ndarray):
        return _each(partial(_convert_map, of_items), value)
    return value


def _convert_fields(converters: dict[Any, Converter], value: Any) -> Any:
    if isinstance(value, dict):
        return {name: converters[name](item) if name in converters else item for name, item in value.items()}
    if isinstance(value, list | np.ndarray):
        return _each(partial(_convert_fields, converters), value)
    return value


def _each(convert: Converter, values: Any) -> Any:
    if isinstance(values, list):
        return list(map(convert, values))
    return np.frompyfunc(convert, 1, 1)(values)


class _Plain:
    """Converts to booleans, whole numbers or times."""

    def __init__(self, dtype: Any, label: str, *, allows_gaps: bool) -> None:
        self._dtype = dtype
        self._label = label
        self._allows_gaps = allows_gaps or dtype.kind == "M"
        self._read: Converter = _boolean if dtype.kind == "b" else _time
        if dtype.kind in "iu":
            self._read = partial(_whole_number, int(np.iinfo(dtype).min), int(np.iinfo(dtype).max))

    def __call__(self, value: Any) -> Any:
        if not isinstance(value, list | np.ndarray):
            return self._convert_one(value)
        if (array := self.cast_without_loss(value)) is not None:
            return array.tolist() if isinstance(value, list) else array
        if isinstance(value, np.ndarray) and value.dtype.kind in "Mm":
            value = value.astype(str)  # Otherwise they would count as nanoseconds.
        converted = _each(self, value)
        if isinstance(value, list) or any(isinstance(item, list | np.ndarray) for item in converted.flat):
            return converted
        if self._dtype.kind != "M" and pd.isna(converted).any():
            return converted
        return converted.astype(self._dtype)

    def cast_without_loss(self, values: Any) -> Any:
        """Returns None unless all are numbers that stay as they are. This spares large inputs the loop in Python."""
        is_array = isinstance(values, np.ndarray)
        if self._dtype.kind == "M":
            return values if is_array and values.dtype.kind == "M" else None
        if is_array and values.dtype == self._dtype:
            return values
        if is_array and values.dtype.kind not in "biuf":
            return None
        with suppress(ValueError, TypeError, OverflowError), np.errstate(invalid="ignore"):
            floats = np.asarray(values, float)
            array = floats.astype(self._dtype)
            if (array == floats).all() and (abs(floats) < _EXACT_FLOATS).all():
                return array
        return None

    def _convert_one(self, value: Any) -> Any:
        try:
            if not _is_gap(value):
                return self._read(value)
            if not self._allows_gaps:
                raise _UnfitError("a missing value. Send a value in its place.")
        except _UnfitError as error:
            raise RefusedError(400, f"The {self._label} has {error}") from None
        return None if self._dtype.kind == "M" else value


def _is_gap(value: Any) -> bool:
    return pd.isna(value) is True


def _boolean(value: Any) -> bool:
    truth = _TRUTHS.get(str(value).strip().lower())
    if truth is None:
        raise _UnfitError("a value that is neither true nor false. Send true or false.")
    return truth


def _whole_number(least: int, most: int, value: Any) -> int:
    number = value.item() if isinstance(value, np.generic) else value
    if not isinstance(number, int):
        try:
            number = Decimal(number)
            is_whole = number == number.to_integral_value()
        except (ArithmeticError, TypeError, ValueError):
            raise _UnfitError("a value that is not a number. Send a whole number.") from None
        if not is_whole:
            raise _UnfitError(
                "a number with a fraction, but the model takes whole numbers there. "
                "Round it before you send it, or log the model with a signature that takes floats there."
            )
    if not least <= number <= most:
        raise _UnfitError(
            f"a number outside the range of its type, {least} to {most}. "
            "Send one within it, or log the model with a wider type there."
        )
    if isinstance(value, float) and abs(value) >= _EXACT_FLOATS:
        raise _UnfitError("a float that is too large to be exact. Send all its values as whole numbers.")
    return int(number)


def _time(value: Any) -> Any:
    """Returns the time in UTC, because a signature has no time zones. One without an offset stays as it is."""
    if isinstance(value, str) and value in ("", "NaT"):
        return None
    text = value.isoformat() if isinstance(value, date) else value
    try:
        moment = _parse_time(text)
    except (AttributeError, TypeError, ValueError, OverflowError):
        raise _UnfitError("a value that is not a time in ISO 8601. Send a text like 2024-02-28T10:00:00Z.") from None
    if moment.year not in _YEARS:
        raise _UnfitError(f"a time that MLflow cannot hold. Send one of the years {_YEARS[0]} to {_YEARS[-1]}.")
    if moment.tzinfo:
        moment = moment.astimezone(timezone.utc).replace(tzinfo=None)
    rest = _NANOSECONDS.search(text)
    return np.datetime64(moment.isoformat("T", "microseconds") + (rest[1] if rest else ""), "ns")


def _parse_time(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        # This is slower. Python 3.10 needs it for `Z`, and for most lengths of a fraction.
        moment: datetime = isoparse(text)
        return moment
