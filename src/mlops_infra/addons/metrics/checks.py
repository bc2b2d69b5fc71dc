"""The check of metrics-server, and the smoke test of the metrics API."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from mlops_infra.addons.metrics.addon import ADDON
from mlops_infra.addons.smoke import SmokeTest
from mlops_infra.app.smoke.result import Result, SmokeCheck, failed
from mlops_infra.doctor.evidence.addons import LAST, runs_check
from mlops_infra.model.cluster import Cluster
from mlops_infra.render import render

if TYPE_CHECKING:
    from mlops_infra.app.smoke.addons import Smoke

__all__ = ["CHECKS", "smoke_tests"]

_FIRST_DATA = 130
"""Seconds until a new platform has the usage of all nodes."""


def top_test(smoke: Smoke) -> SmokeCheck:
    """Tests the metrics API, whoever has installed it."""
    title, lines = "kubectl top shows the usage of nodes", list[str]()
    for _ in smoke.attempts(_FIRST_DATA):
        if not (said := smoke.run(render("metrics/smoke.sh.j2"))):
            return SmokeCheck("top", title, Result.SKIPPED, details="there is no metrics API (`metrics.enabled`)")
        lines = [*said.get("node", ()), *said.get("error", ())]
        if "node" in said and all(line and "<unknown>" not in line for line in lines):
            return SmokeCheck("top", title, Result.OK, "the API", f"{len(lines)} nodes")
    cause = "metrics-server is starting (it has no data in its first minute), or kubelet certificates are not signed."
    remedy = "kubectl get csr; kubectl -n kube-system logs deploy/metrics-server"
    return failed("top", title, "\n".join(lines), cause, remedy)


def smoke_tests(_: Cluster) -> Iterator[SmokeTest]:
    yield top_test


CHECKS = {
    LAST: (runs_check(ADDON, "metrics.server", "Does metrics-server run?", "`kubectl top` and autoscaling need it."),)
}
