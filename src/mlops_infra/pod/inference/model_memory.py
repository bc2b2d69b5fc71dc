"""How much memory the requests to a model may take. Parsed, a request is up to thirty times the size of its body."""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from mlops_infra.pod.inference.model_calls import Answer, Request

_MIB = 2**20
_USUAL_REQUEST = 384 * _MIB
"""A replica without --memory has no limit. This admits 16 images of 3 x 224 x 224 numbers as JSON."""
_USUAL_BODIES = 128 * _MIB
_LEAST_SPARE = 48 * _MIB
_MOST_WAITING = 256 * _MIB
PER_BYTE = 4
"""A body is held as bytes, as text, and as what is parsed from that."""
_PER_OBJECT = 72
"""A value of JSON, or a text of Parquet, becomes an object of Python, and an element of an array or two."""
_PER_CSV_VALUE = 32
_PER_PARQUET_NUMBER = 16
"""It is an element of Arrow's array, and of that of pandas."""


@dataclass(frozen=True)
class MemoryLimits:
    """The bytes that a worker may need for one request, and those of all the bodies that a replica holds."""

    request: int
    bodies: int

    @classmethod
    def of_replica(cls, memory: int, loaded: int, workers: int) -> MemoryLimits:
        """`memory` is the replica's limit or 0, and `loaded` is what each worker keeps for the model."""
        if not memory:
            return cls(_USUAL_REQUEST, _USUAL_BODIES)
        spare = max(memory - loaded * workers, _LEAST_SPARE)
        return cls(spare * 2 // 3 // workers, min(spare // 3, _MOST_WAITING))

    def refusal(self, needed: int) -> Answer:
        return Answer.error(
            413,
            f"The request would need at least {math.ceil(needed / _MIB)} MiB of memory, and the limit is "
            f"{self.request // _MIB} MiB. Send fewer rows in each request, or serve the model with more --memory.",
        )


def memory_for(request: Request, limit: int) -> int:
    """Returns an estimate of the bytes that a request needs, without parsing it. Beyond `limit` it may be too low."""
    body = request.body
    if "parquet" in request.content_type.lower() and not request.is_v2:
        return _memory_for_parquet(body, limit)
    if "csv" in request.content_type.lower() and not request.is_v2:
        return len(body) * PER_BYTE + (body.count(b",") + body.count(b"\n")) * _PER_CSV_VALUE
    return len(body) * PER_BYTE + sum(map(body.count, b",:[{")) * _PER_OBJECT


def _memory_for_parquet(body: bytes, limit: int) -> int:
    """Returns an estimate from the types, the sizes and the numbers of values that its footer states."""
    needed = len(body) * PER_BYTE
    # What is wrong with a file, or that the model has no pyarrow, is for MLflow to say.
    with suppress(Exception):
        from pyarrow import BufferReader, parquet

        footer = parquet.read_metadata(BufferReader(body))
        groups = map(footer.row_group, range(footer.num_row_groups))
        columns = [group.column(number) for group in groups for number in range(group.num_columns)]
        needed = len(body) + sum(map(_memory_for_column, columns))
        texts = [column for column in columns if column.physical_type == "BYTE_ARRAY"]
        if texts and needed <= limit:
            # The footer counts a text once, however often it is repeated.
            stated = sum(column.total_uncompressed_size for column in texts)
            paths = sorted({column.path_in_schema for column in texts})
            file = parquet.ParquetFile(BufferReader(body), read_dictionary=paths)
            tables = (file.read_row_group(number, paths) for number in range(footer.num_row_groups))
            expanded = sum(_expanded_size(part) for table in tables for column in table for part in column.chunks)
            needed += max(expanded - stated, 0) * PER_BYTE
    return needed


def _memory_for_column(column: Any) -> int:
    if column.physical_type.endswith("BYTE_ARRAY"):
        return int(column.total_uncompressed_size * PER_BYTE + column.num_values * _PER_OBJECT)
    return int(column.total_uncompressed_size + column.num_values * _PER_PARQUET_NUMBER)


def _expanded_size(array: Any) -> int:
    """Returns the bytes of the texts in an array of Arrow that has them as a dictionary, also in lists and objects."""
    from pyarrow import compute, types

    if types.is_dictionary(array.type):
        return int(compute.sum(compute.binary_length(array.dictionary).take(array.indices)).as_py() or 0)
    if types.is_struct(array.type):
        return sum(map(_expanded_size, array.flatten()))
    return _expanded_size(array.values) if types.is_nested(array.type) else 0
