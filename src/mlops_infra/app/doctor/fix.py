"""`doctor --fix`: applies those parts of `up` that fix findings and are safe.

Safe means: it starts a service of the platform that should run, restarts Flannel where routes are missing, or sets a
kernel setting. It can be repeated, stops nothing that works, and reverts nobody's changes. Edited files, cordoned
nodes, etcd members, pods and certificates are left to the user; the output shows the command for each.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.app.change import Person
from mlops_infra.app.doctor.diagnose import examine
from mlops_infra.app.outage.rollout import apply_with_restarts
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.app.preflight_report import refuse
from mlops_infra.app.user_files.before_apply import refuse_new_values
from mlops_infra.core import API, Change, Command, Facts, Kind, Phase, Probe, Shell
from mlops_infra.doctor.checks.net import RESTART_FLANNEL
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis
from mlops_infra.doctor.evidence.nodes import flannel_peers, lost_peers
from mlops_infra.doctor.probes import CSRS, NODES, kubelet, output_of
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.checks import judge
from mlops_infra.phases.programs import repair_phases
from mlops_infra.resources import UnitState

__all__ = ["SAFE", "ApproverRun", "Fix", "FixPlan", "Fixed", "FlannelRestart", "Repairs", "repairs_of"]

SAFE: Mapping[str, tuple[str, ...]] = {
    "host.time": (r"^unit:(systemd-timesyncd|chrony)\.service$",),
    "host.swap": ("^swap$",),
    "host.modules": ("^kernel-modules:",),
    "host.sysctl": ("^sysctls:",),
    "cri.up": (r"^unit:containerd\.service$",),
    "kubelet.up": (r"^unit:kubelet\.service$",),
    "lb.haproxy": (r"^unit:haproxy\.service$",),
    "kubelet.csr": (r"^unit:mlops-infra-approver\.timer$",),
    "plan.drift": ("^unit:",),
}
"""Check → resources that fix its findings. Units are only started, never stopped."""
_UNLESS: Mapping[str, tuple[str, ...]] = {
    "cri.up": ("^file:/etc/containerd/",),
    "lb.haproxy": ("^file:/etc/haproxy/", "^file:/etc/keepalived/"),
}
"""Check → files that must match cluster.yaml: with changed ones the service would fail, or do something else."""
_SERVING = "kubernetes.io/kubelet-serving"


@dataclass(frozen=True, slots=True)
class ApproverRun:
    """Runs the approver if kubelets wait for their serving certificate. It checks all requests by its own rules.

    Requests that it refuses stay, and this change fails: the user has to check them.
    """

    id = "approver:run"
    title = "serving certificates of kubelets, by the approver's rules"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({CSRS})

    def diff(self, facts: Facts) -> Change | None:
        waiting = [
            request.get("metadata", {}).get("name", "")
            for request in facts.value(CSRS) or ()
            if request.get("spec", {}).get("signerName") == _SERVING and not request.get("status", {}).get("conditions")
        ]
        if not waiting:
            return None
        run = Shell("run the approver", "systemctl start mlops-infra-approver.service\n", deadline=120)
        return Change(self.id, self.title, Kind.RUN, f"waiting: {', '.join(waiting)}", (run,))


@dataclass(frozen=True, slots=True)
class FlannelRestart:
    """Restarts Flannel on a node without the routes to the pods of others. `peers`: the gateways of these routes."""

    script: Command = field(repr=False)
    peers: tuple[str, ...]

    id = "flannel:restart"
    title = "routes to the pods of other nodes"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self.script})

    def diff(self, facts: Facts) -> Change | None:
        lost = lost_peers(output_of(facts, self.script), self.peers)
        if not lost:
            return None
        script = f"""{RESTART_FLANNEL}
i=0
for peer in {" ".join(lost)}; do
  until ip route | grep -q "^$peer/"; do
    i=$((i + 1))
    [ "$i" -lt 60 ] || {{ echo "Flannel has not written the route to $peer"; exit 1; }}
    sleep 1
  done
done
"""
        run = Shell("restart Flannel", script, deadline=90)
        return Change(self.id, self.title, Kind.RUN, f"{len(lost)} missing", (run,))


@dataclass(frozen=True, slots=True)
class Repairs:
    """`phases`: the changes; empty if nothing can be fixed safely. `fixes`: the findings that they fix. `left`: the
    others, which the user has to fix.
    """

    phases: tuple[Phase, ...]
    fixes: tuple[Diagnosed, ...]
    left: tuple[Diagnosed, ...]


def repairs_of(cluster: Cluster, phases: Iterable[Phase], observation: Observation, found: Diagnosis) -> Repairs:
    """What can be fixed safely. Findings below a cause that cannot be fixed are left alone too."""
    by_host: dict[str, list[Any]] = {}
    for phase in phases:
        for step in phase.steps:
            by_host.setdefault(step.host, []).extend(step.resources)
    chosen: dict[str, dict[str, Any]] = {}
    fixes, left = [], []
    for root in found.findings:
        wanted = _for(cluster, root, by_host, observation)
        if not wanted:
            left.append(root)
            continue
        fixes.append(root)
        for one in (root, *root.follows):
            for host, resources in _for(cluster, one, by_host, observation).items():
                chosen.setdefault(host, {}).update({r.id: r for r in resources})
    made = repair_phases({host: _in_order(by_host.get(host, ()), r) for host, r in chosen.items()})
    return Repairs(made, tuple(fixes), tuple(left))


def _for(
    cluster: Cluster, one: Diagnosed, by_host: Mapping[str, list[Any]], observation: Observation
) -> dict[str, tuple[Any, ...]]:
    """Host → resources that fix this finding."""
    if one.check == "net.routes":
        peers = flannel_peers(observation.api.value(NODES) or (), one.host)
        return {one.host: (FlannelRestart(kubelet(cluster), peers),)}
    patterns = SAFE.get(one.check)
    if patterns is None:
        return {}
    hosts = (one.host,) if one.host else one.finding.hosts
    if one.check == "kubelet.csr":
        if not cluster.security.approve_kubelet_certificates:
            return {}
        hosts = tuple(m.name for m in cluster.hosts.masters)
    found = {}
    for host in hosts:
        mine = by_host.get(host, [])
        if host == API or host not in observation.facts:
            continue
        if _changed(mine, _UNLESS.get(one.check, ()), observation.of(host)):
            continue
        if wanted := tuple(r for r in _changed(mine, patterns, observation.of(host)) if _is_safe(r)):
            found[host] = wanted
    if one.check == "kubelet.csr":
        found[API] = (ApproverRun(),)
    return found


def _changed(resources: Iterable[Any], patterns: Iterable[str], facts: Facts) -> list[Any]:
    tried = [re.compile(pattern) for pattern in patterns]
    return [r for r in resources if any(p.search(r.id) for p in tried) and r.diff(facts) is not None]


def _is_safe(resource: Any) -> bool:
    return not isinstance(resource, UnitState) or (bool(resource.active) and not resource.masked)


def _in_order(all_of_host: Iterable[Any], chosen: Mapping[str, Any]) -> list[Any]:
    """In the order of `up` (containerd before the kubelet); resources that are not part of `up` come last."""
    known = [r for r in all_of_host if r.id in chosen]
    ids = {r.id for r in known}
    return [*known, *(r for i, r in chosen.items() if i not in ids)]


@dataclass(frozen=True, slots=True)
class FixPlan:
    """`proposal`: the plan of the fixes; None if nothing can be fixed safely."""

    diagnosis: Diagnosis
    repairs: Repairs
    proposal: Proposal | None


@dataclass(frozen=True, slots=True)
class Fixed:
    """`run`: None if nothing was changed. `diagnosis`: the one after the run."""

    run: RunResult | None
    diagnosis: Diagnosis

    @property
    def exit_code(self) -> ExitCode:
        return self.run.exit_code if self.run is not None and self.run.exit_code else self.diagnosis.exit_code


@dataclass(frozen=True, slots=True)
class Fix:
    """The change of `doctor --fix`. `checks`: as in `examine`."""

    checks: frozenset[str] | None = None
    question: str = "Apply these fixes?"

    def plan(self, platform: Platform) -> FixPlan:
        examined = examine(platform, self.checks)
        observation, found, platform = examined.observation, examined.diagnosis, examined.platform
        repairs = repairs_of(platform.cluster, examined.phases, observation, found)
        if not repairs.phases:
            return FixPlan(found, repairs, None)
        refuse_new_values(platform.context, platform.record)
        # Preflight refuses the same platforms as for `up`, for example a cluster that mlops-infra did not create.
        findings = tuple(judge(platform.cluster, {**observation.facts, API: observation.api}))
        return FixPlan(found, repairs, platform.plan_only(repairs.phases, findings))

    def is_needed(self, planned: FixPlan) -> bool:
        return planned.proposal is not None and not planned.proposal.plan.is_empty

    def refuse(self, planned: FixPlan) -> None:
        refuse(planned.proposal.findings if planned.proposal else ())

    def apply(self, platform: Platform, person: Person, planned: FixPlan) -> Fixed:
        if planned.proposal is None or planned.proposal.plan.is_empty:
            return Fixed(None, planned.diagnosis)
        run = apply_with_restarts(person, planned.proposal, exactly=not person.agreed_before)
        person.show(run)
        return Fixed(run, examine(platform, self.checks).diagnosis)
