"""The checks that add-ons declare, and the one of the user's own."""

from __future__ import annotations

from shlex import quote
from typing import Any

from mlops_infra.addons.catalogue import ADDONS
from mlops_infra.addons.declaration import Addon
from mlops_infra.addons.monitoring.evidence import OFF, SILENT, answer
from mlops_infra.addons.monitoring.host_exporters import is_wanted
from mlops_infra.core import API, ApiObject, Probe, Unknown
from mlops_infra.doctor.check import (
    NO_API,
    OK,
    Check,
    Finding,
    Severity,
    Skipped,
    Verdict,
    api_probes,
    first_lines,
    on_host,
)
from mlops_infra.doctor.evidence.addons import addon_check
from mlops_infra.doctor.probes import NODES, kubelet_of_masters
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.checks import AddonCheck, AlertCheck, ApiCheck, Fault, HostCheck
from mlops_infra.phases.user_addons.resources import BROKEN

__all__ = ["EARLY", "LATE", "OWN"]


def _check(addon: Addon, declared: AddonCheck) -> Check:
    if isinstance(declared, AlertCheck):
        return _alert_check(addon, declared)
    if isinstance(declared, HostCheck):
        return _host_check(addon, declared)
    if isinstance(declared, ApiCheck):
        return _api_check(addon, declared)

    def chosen(cluster: Cluster) -> list[ApiObject]:
        return [one for name, one in addon.workloads_of(cluster).items() if declared.workload in ("", name)]

    return addon_check(
        declared.id, declared.title, declared.explanation, lambda cluster: chosen(cluster)[0],
        lambda cluster: bool(chosen(cluster)), group=declared.group,
    )  # fmt: skip


def _api_check(addon: Addon, declared: ApiCheck) -> Check:
    def probes(cluster: Cluster) -> frozenset[Probe[Any]]:
        return declared.probes(cluster) if addon.is_installed(cluster) else frozenset()

    def needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
        is_asked = host in cluster.hosts.masters and probes(cluster)
        return frozenset({declared.on_masters} if declared.on_masters and is_asked else ())

    def judge(view: View, _: str) -> Verdict:
        if not probes(view.cluster):
            return OK
        if any(isinstance(view.observation.api.answer(probe), Unknown) for probe in probes(view.cluster)):
            return NO_API
        facts, asked = view.observation.api, declared.on_masters
        if asked and (said := [one for host in view.observation.facts.values() if (one := host.value(asked))]):
            facts = facts.merged({asked: max(said, key=lambda one: len(one.stdout))})
        fault = declared.judge(view.cluster, facts)
        return Finding(fault.brief, fault.evidence, fault.cause, fault.script) if fault else OK

    return Check(
        declared.id, declared.title, Severity.WARNING, judge, declared.explanation, scope="cluster", api=probes,
        needs=needs, depends_on=("node.ready", "cri.up", "kubelet.up", "cni.flannel", "api.lb", *declared.causes),
    )  # fmt: skip


def _alert_check(addon: Addon, declared: AlertCheck) -> Check:
    def judge(view: View, _: str) -> Verdict:
        if not addon.is_installed(view.cluster):
            return OK
        alerts = answer(view, "alerts")
        if alerts is None:
            return SILENT if is_wanted(view.cluster) else OFF
        for name, (brief, cause) in declared.alerts.items():
            if found := [one for one in alerts if one.get("alertname") == name]:
                nodes = ", ".join(sorted({one.get("node", "?") for one in found}))
                pod = quote(f"{addon.namespace}/{found[0].get('pod', '')}")
                command = declared.remedy or f"mlops-infra logs {pod} -n 20"
                return Finding(f"{brief} on {nodes}", f"the alert {name}", cause, command)
        return OK

    return Check(
        declared.id,
        declared.title,
        Severity.WARNING,
        judge,
        f"{declared.explanation} Prometheus is asked, so it needs monitoring.",
        scope="cluster",
        needs=kubelet_of_masters,
        depends_on=("monitoring.prometheus", *declared.causes),
    )


def _host_check(addon: Addon, declared: HostCheck) -> Check:
    def needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
        return declared.probes(cluster, host) if addon.is_installed(cluster) else frozenset()

    def judge(view: View, name: str) -> Verdict:
        host = view.cluster.host_named(name)
        fault = declared.judge(host, view.observation.of(name)) if needs(view.cluster, host) else None
        return Finding(fault.brief, fault.evidence, fault.cause, _remedy(name, fault)) if fault else OK

    return Check(
        declared.id,
        declared.title,
        Severity.WARNING,
        judge,
        declared.explanation,
        needs=needs,
        api=api_probes(NODES),
        depends_on=declared.causes,
    )


def _remedy(host: str, fault: Fault) -> str:
    if not fault.reboots:
        return on_host(host, fault.script)
    # `hosts patch` drains the node first.
    script = " && ".join(filter(None, (fault.script, "touch /run/reboot-required")))
    return f"{on_host(host, script)} && mlops-infra hosts patch {host}"


def _own(view: View, _: str) -> Verdict:
    if view.plan is None or not view.has_api:
        return Skipped(view.no_plan) if view.plan is None else NO_API
    found = []
    for change in (one for one in view.changes(API) if OWN.claims_resource(one.resource)):
        remedy = "mlops-infra validate" if change.reason.startswith(BROKEN) else "mlops-infra addons apply"
        remedy += "   # it waits, and tells why a pod does not start" * change.is_wait
        found.append(Finding(f"{change.title}: {change.reason}", first_lines(change.diff.splitlines(), 6), "", remedy))
    return tuple(found) or OK


OWN = Check(
    "addons.state",
    "Are your add-ons installed as declared, and ready?",
    Severity.WARNING,
    _own,
    "For each of `addons`: its files can be read, its Helm release is deployed with these values, nobody has changed "
    "its objects, and its workloads have an available pod.",
    scope="cluster",
    plan=True,
    depends_on=("node.ready", "api.lb"),
    claims=("^addon:",),
)
EARLY = tuple(_check(addon, one) for addon in ADDONS if addon.is_early for one in addon.checks)
LATE = tuple(_check(addon, one) for addon in ADDONS if not addon.is_early for one in addon.checks)
"""These can be caused by findings about monitoring."""
