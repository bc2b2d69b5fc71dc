"""A phase whose hosts do not wait for one another."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from mlops_infra.core import FailurePolicy, Phase, Resource, Step, StepId

__all__ = ["phase_on_hosts"]


def phase_on_hosts(
    name: str, title: str, resources: Mapping[str, Iterable[Resource]], *, needs: str, tolerated_share: float = 1.0
) -> Phase:
    """Returns a phase with a step for each host in `resources`, which needs that host's step of the phase `needs`."""
    steps = (Step(name, host, tuple(own), needs=frozenset({StepId(needs, host)})) for host, own in resources.items())
    return Phase(name, title, tuple(steps), FailurePolicy(tolerated_share))
