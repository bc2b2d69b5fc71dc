"""Phases and steps: the program that installs a platform, as data."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import NamedTuple

from mlops_infra.core.change import Resource
from mlops_infra.core.operation import Operation

__all__ = ["API", "FailurePolicy", "Phase", "Rollout", "Step", "StepId"]

API = "@api"
"""The host of steps that use the Kubernetes API. They run on a master that responds, with its own API server."""


class StepId(NamedTuple):
    phase: str
    host: str


@dataclass(frozen=True, slots=True)
class Step:
    """What one phase declares on one host: first its resources in order, then its operations in order.

    Steps in `needs` must have succeeded before this one starts. Steps in `after` must have ended, successfully or not:
    masters join one at a time, and a failed one must not stop the next. Steps without an order run in parallel, but
    never two on the same host.
    """

    phase: str
    host: str
    resources: tuple[Resource, ...] = ()
    operations: tuple[Operation, ...] = ()
    needs: frozenset[StepId] = frozenset()
    after: frozenset[StepId] = frozenset()
    needs_new_connection: bool = False
    """Before its changes, a new connection to the host must succeed, in addition to the run's own. It proves that an
    earlier step (the firewall) does not lock the user out."""

    @property
    def id(self) -> StepId:
        return StepId(self.phase, self.host)


@dataclass(frozen=True, slots=True)
class FailurePolicy:
    """How many hosts of a phase may fail before the rest is skipped: a share between 0 and 1, rounded down."""

    tolerated_share: float = 0.0


@dataclass(frozen=True, slots=True)
class Rollout:
    """In which order disruptive changes reach the hosts of a phase: one host first, then those in `serial` one by one,
    then the others, `batch` at a time. The first failure stops the rest."""

    serial: tuple[str, ...] = ()
    batch: int = 1


@dataclass(frozen=True, slots=True)
class Phase:
    """One part of the platform (`runtime`, `lb`, `control-plane` …), computed from the cluster model alone."""

    name: str
    title: str
    steps: tuple[Step, ...]
    failure: FailurePolicy = FailurePolicy()
    quorum: bool = False
    """Refuse disruptive changes when they would leave etcd without a majority of its members."""
    rollout: Rollout | None = None
    """None: disruptive changes are made on all hosts at once."""

    def map_resources(self, change: Callable[[Resource], Resource]) -> Phase:
        """The phase with `change` applied to each resource of each step."""
        steps = (replace(step, resources=tuple(map(change, step.resources))) for step in self.steps)
        return replace(self, steps=tuple(steps))
