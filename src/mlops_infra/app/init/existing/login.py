"""How SSH reaches a cluster that is not in a cluster.yaml yet."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

__all__ = ["Login"]


@dataclass(frozen=True, slots=True)
class Login:
    """How SSH reaches the first host; the others get the same settings. `fingerprints`: known host keys."""

    address: str
    user: str
    port: int = 22
    identity: str = ""
    fingerprints: Sequence[str] = ()
