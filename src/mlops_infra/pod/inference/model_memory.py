"""How much memory the requests to a model may take. Parsed, a request is up to thirty times the size of its body."""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass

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


def memory_for(request: Request) -> int:
    """Returns an estimate of the bytes that a request needs, without parsing it."""
    body = request.body
    if "parquet" in request.content_type and not request.is_v2:
        return _memory_for_parquet(body)
    if "csv" in request.content_type and not request.is_v2:
        return len(body) * PER_BYTE + (body.count(b",") + body.count(b"\n")) * _PER_CSV_VALUE
    return len(body) * PER_BYTE + sum(map(body.count, b",:[{")) * _PER_OBJECT


def _memory_for_parquet(body: bytes) -> int:
    """Returns an estimate from the types, the sizes and the numbers of values that its footer states."""
    # What is wrong with a file, or that the model has no pyarrow, is for MLflow to say.
    with suppress(Exception):
        from pyarrow import BufferReader, parquet

        footer = parquet.read_metadata(BufferReader(body))
        needed = len(body)
        for group in map(footer.row_group, range(footer.num_row_groups)):
            for column in map(group.column, range(group.num_columns)):
                if column.physical_type.endswith("BYTE_ARRAY"):
                    needed += column.total_uncompressed_size * PER_BYTE + column.num_values * _PER_OBJECT
                else:
                    needed += column.total_uncompressed_size + column.num_values * _PER_PARQUET_NUMBER
        return needed
    return len(body) * PER_BYTE
