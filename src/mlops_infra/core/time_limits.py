"""How `timeouts.scale` of cluster.yaml reaches the time limits in scripts.

The SSH session multiplies the deadline of each exchange, and gives the factor to the script in an environment variable.
So the text of a script, and with it the digest of a plan, is the same for every factor. Scripts that stay on a host,
such as those of timers, do not use it.
"""

from __future__ import annotations

import operator

__all__ = ["IF_SLOW", "SCALE", "SCALE_VARIABLE", "Scaled", "scaled"]

SCALE_VARIABLE = "MLOPS_TIME_SCALE"
SCALE = f"${{{SCALE_VARIABLE}:-1}}"
"""The factor, in sh."""
IF_SLOW = "If the hosts are only slow, raise `timeouts.scale` in cluster.yaml, and run again."
"""Part of the remedy of every time-out."""


class Scaled(str):
    """An arithmetic expansion of sh. Templates do not quote it."""

    __slots__ = ()


def scaled(limit: int) -> Scaled:
    """A time limit, in seconds or tries, times the factor. In templates: `{{ 60 | scaled }}`."""
    return Scaled(f"$(({operator.index(limit)} * {SCALE}))")
