"""What the smoke tests of add-ons can do."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future
from dataclasses import dataclass, field

from mlops_infra.app.smoke.full_checks import parse_output
from mlops_infra.app.smoke.hosts import SmokeRun
from mlops_infra.app.smoke.result import Output
from mlops_infra.common.waiting import attempts
from mlops_infra.model.cluster import Cluster
from mlops_infra.render import render
from mlops_infra.resources.api_wait import LONGEST_WAIT

__all__ = ["Smoke"]

_PATIENCE = 90
"""Seconds without progress until a pod has ended."""


@dataclass(frozen=True, slots=True)
class Smoke:
    """A running smoke test. `pods` gets the nodes of its basic pods, `is_served` whether its ML service was queried."""

    test: SmokeRun
    master: str
    pods: Future[set[str]] = field(default_factory=Future)
    is_served: Future[bool] = field(default_factory=Future)

    @property
    def cluster(self) -> Cluster:
        return self.test.context.cluster

    def run(self, script: str) -> Output:
        server = self.test.server(self.master)
        start = render("smoke/addon.sh.j2", server=server, namespace=self.test.namespace, patience=_PATIENCE)
        return parse_output(self.test.run_at_api(self.master, start + script, 2 * LONGEST_WAIT + 300.0))

    def attempts(self, seconds: float) -> Iterator[float]:
        return attempts(self.test.here(seconds), 2)
