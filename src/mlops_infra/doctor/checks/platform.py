"""Whether the platform was built, and whether a run was interrupted."""

from __future__ import annotations

from mlops_infra.core import Absent
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.evidence.etcd import lost_data
from mlops_infra.doctor.evidence.needs import built_needs
from mlops_infra.doctor.probes import KUBELET_CONF
from mlops_infra.doctor.view import View


@Check.named(
    "platform.half", Severity.ERROR, scope="cluster", plan=True, depends_on=("etcd.removed", "cp.manifest", "host.disk")
)
def _half_done(view: View, _: str) -> Verdict:
    """Did every run finish? A kubeadm init or join that was interrupted, with the command that repairs it."""
    if view.plan is None:
        return Skipped(view.no_plan or "no plan could be made")
    silent = {p.host for p in view.observation.problems}
    found = [
        Finding(f"{p.host}: {p.brief}", p.cause, "a run was interrupted", p.remedy, hosts=(p.host,))
        for p in view.plan.problems
        if p.host not in silent and not lost_data(view, p.host)  # etcd.data reports that
    ]
    return tuple(found) if found else OK


@Check.named("platform.built", Severity.CRITICAL, scope="cluster", needs=built_needs)
def _platform_built(view: View, _: str) -> Verdict:
    """Is there a cluster on these hosts? If no master that responds has kubeadm's files, there is nothing to check
    yet."""
    answers = [view.answer(m.name, KUBELET_CONF) for m in view.cluster.hosts.masters if view.responded(m.name)]
    if not answers:
        return Skipped("no master responded")
    if not all(isinstance(answer, Absent) for answer in answers):
        return OK
    return Finding(
        "there is no cluster on these hosts yet",
        f"no {KUBELET_CONF.path} on any master that responds",
        "`up` was not run yet, or the masters were reset",
        "mlops-infra up",
    )
