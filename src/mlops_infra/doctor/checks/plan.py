"""What `mlops-infra plan` would change."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from mlops_infra.core import API, Change, Probe
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.evidence.plan_changes import evidence_of
from mlops_infra.doctor.view import View
from mlops_infra.engine.failed_reads import FailedReads, unread_error, unread_of
from mlops_infra.phases.host.running_node import WITH_RESTART
from mlops_infra.resources.api_objects import NO_CLUSTER_YET

__all__ = ["plan_drift"]

_NO_DRIFT = (NO_CLUSTER_YET, WITH_RESTART)
"""Reasons of changes that are no drift: the API did not respond, so that the plan assumes an empty cluster; and the
check of a node after another change restarted it."""


def plan_drift(claimed: Callable[[Change], bool]) -> Check:
    """The check for all that `up` would change and no other check tells."""

    def judge(view: View, _: str) -> Verdict:
        if view.plan is None:
            return Skipped(view.no_plan or "no plan could be made")
        steps = {step.id: step for phase in view.phases for step in phase.steps}
        drift: dict[str, list[Change]] = {}
        unread: dict[str, dict[Probe[Any], str]] = {}
        for planned in view.plan.steps:
            host = planned.id.host
            changes = [c for c in planned.changes if not claimed(c) and c.reason not in _NO_DRIFT]
            if not changes or (host == API and not view.has_api):
                continue
            if planned.id in steps and (failed := unread_of(steps[planned.id], view.observation.of(host))):
                unread.setdefault(host, {}).update(failed)
            else:
                drift.setdefault(host, []).extend(changes)
        found = [_drift_finding(host, tuple(changes)) for host, changes in drift.items()]
        found += [_unread_finding(host, failed) for host, failed in unread.items()]
        if found:
            return tuple(found)
        return OK if view.has_api else NO_API

    return Check(
        "plan.drift",
        "Do hosts and cluster match cluster.yaml?",
        Severity.WARNING,
        judge,
        "What `mlops-infra plan` would show, except what other checks report.",
        scope="cluster",
        plan=True,
        depends_on=(
            "platform.half",
            "host.packages",
            "cri.up",
            "kubelet.up",
            "lb.haproxy",
            "api.none",
            "node.ready",
            "cni.flannel",
            "metallb.controller",
            "metallb.speaker",
            "metallb.webhook",
            "metallb.pool",
            "ingress.up",
            "ingress.nodeports",
            "ingress.proxyproto",
            "policies.enforcer",
            "policies.writer",
            "storage.provisioner",
            "metrics.server",
            "monitoring.prometheus",
            "monitoring.alertmanager",
            "monitoring.grafana",
            "monitoring.second",
            "monitoring.standby",
        ),
    )


def _unread_finding(host: str, failed: FailedReads) -> Finding:
    """No other check reports these reads, and an upgrade must not begin while drift cannot be ruled out."""
    where = "the cluster" if host == API else host
    error = unread_error(failed, host)
    return Finding(
        f"{where} was not fully compared with cluster.yaml: {error.brief}",
        error.details,
        remedy="mlops-infra doctor --only plan.drift   # reads again",
        hosts=(host,),
    )


def _drift_finding(host: str, changes: tuple[Change, ...]) -> Finding:
    where = "the cluster" if host == API else host
    many = f"{len(changes)} things on" if len(changes) > 1 else f"{changes[0].title}:"
    brief = f"{many} {where} differ from cluster.yaml" if len(changes) > 1 else f"{where}: {many} {changes[0].reason}"
    names = "\n".join(f"{c.title}: {c.reason}" for c in changes[:6]) if len(changes) > 1 else ""
    return Finding(
        brief,
        "\n".join(filter(None, (names, evidence_of(changes)))),
        "something was changed by hand, or a change of cluster.yaml was not applied",
        "mlops-infra up" if host == API else f"mlops-infra up --limit {host}",
        hosts=(host,),
    )
