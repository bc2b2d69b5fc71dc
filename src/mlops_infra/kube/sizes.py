"""The sizes that the platform and `mlops` agree on."""

from decimal import Decimal

__all__ = ["COMPACT", "COMPACT_REPLICA_CPUS", "COMPACT_RUN_CPUS", "COMPACT_SHARE", "default_run_requests"]

COMPACT = "compact"
"""An entry that the ConfigMap with a namespace's settings has while the platform is compact."""
COMPACT_SHARE = Decimal("0.4")
"""The part of their usual CPU requests that add-ons, runs and endpoints have on a compact platform.

Requests are also the weights on a busy node. With one factor for all of them, an add-on keeps its weight beside a
default run. The control plane keeps its requests, and so gains weight.
"""
COMPACT_RUN_CPUS = 0.2
"""What the program of a run reserves there without --cpus, instead of 0.5."""
COMPACT_REPLICA_CPUS = 0.1
"""The same for the replica of an endpoint, instead of 0.25."""


def default_run_requests(*, is_compact: bool) -> dict[str, Decimal]:
    """Returns what the pod of a run without options requests: its program and its agent together."""
    return {"cpu": Decimal("0.25" if is_compact else "0.55"), "memory": Decimal(1088 * 2**20)}
