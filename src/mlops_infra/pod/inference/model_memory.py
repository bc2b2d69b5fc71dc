"""How much memory the requests to a model may take. Parsed, a request is up to thirty times the size of its body."""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass

from mlops_infra.pod.inference.model_calls import Answer, Request

_MIB = 2**20
_USUAL_SPARE = 384 * _MIB
"""What requests may take in a replica without --memory."""
_LEAST_SPARE = 48 * _MIB
_MOST_WAITING = 256 * _MIB
PER_BYTE = 4
"""A body is held as bytes, as text, and as what is parsed from that."""
_PER_VALUE = 64
"""Each value becomes an object of Python, and an element of an array or two."""


@dataclass(frozen=True)
class MemoryLimits:
    """The bytes that a worker may need for one request, and those of all the bodies that a replica holds."""

    request: int
    bodies: int

    @classmethod
    def of_replica(cls, memory: int, loaded: int, workers: int) -> MemoryLimits:
        """`memory` is the replica's limit or 0, and `loaded` is what each worker needs for the model."""
        if not memory:
            return cls(_USUAL_SPARE * 2 // 3, _USUAL_SPARE // 3)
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
        size, values = _size_of_parquet(body)
    elif "csv" in request.content_type and not request.is_v2:
        size, values = len(body), body.count(b",") + body.count(b"\n")
    else:
        size, values = len(body), sum(map(body.count, b",:[{"))
    return size * PER_BYTE + values * _PER_VALUE


def _size_of_parquet(body: bytes) -> tuple[int, int]:
    """Returns the uncompressed bytes and the values that its footer states."""
    # What is wrong with a file, or that the model has no pyarrow, is for MLflow to say.
    with suppress(Exception):
        from pyarrow import BufferReader, parquet

        footer = parquet.read_metadata(BufferReader(body))
        groups = [footer.row_group(number) for number in range(footer.num_row_groups)]
        values = sum(group.column(number).num_values for group in groups for number in range(group.num_columns))
        return max(len(body), sum(group.total_byte_size for group in groups)), values
    return len(body), 0
