"""The catalogue: every check is triggered by a test, and every known problem has a check."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from sick import Platform, cluster_of, deployment, node, pod, service, status_line
from test_caches import (
    with_caches,
    with_failed_collection,
    with_older_programs,
    with_waiting_files,
    without_archive,
    without_code_of_a_schedule,
)
from test_checks import ADDONS, CASES, COPIED, TestWhatIsSwitchedOn, no_api_server, system
from test_failures import with_allow_list, with_claimed_name, with_dns_on, with_volume, with_volume_backups
from test_ml_dump_check import with_dumps
from test_more_checks import ADVISED, MORE, POOL, has, watched
from test_obstacles import dead_webhook, two_budgets

from mlops_infra.addons.gpu.report import REPORT
from mlops_infra.addons.ingress.checks import INGRESS_LB
from mlops_infra.addons.logging.checks import WAITING
from mlops_infra.addons.metallb.checks import METALLB_POOL
from mlops_infra.core import ABSENT, API, ApiObject, CommandFact, Facts
from mlops_infra.doctor import checks
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.catalogue import _DEFINED, CHECKS
from mlops_infra.doctor.check import Check
from mlops_infra.doctor.diagnosis import Diagnosed
from mlops_infra.doctor.view import Local
from mlops_infra.model.sections.addons import UserAddon
from mlops_infra.model.sections.gpu import Gpu
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.user_addons.resources import Broken


def on_healthy(sicken: Callable[[Platform], object]) -> Callable[[], Platform]:
    def made() -> Platform:
        one = Platform()
        sicken(one)
        return one

    return made


def with_pool(sicken: Callable[[Platform], object]) -> Callable[[], Platform]:
    def made() -> Platform:
        one = Platform(cluster=cluster_of(**POOL))
        sicken(one)
        return one

    return made


def kubelets_words(s: Platform) -> None:
    from sick import RESTARTING

    s.facts["w1"][p.KUBELET] = RESTARTING
    s.of_kubelet("w1", "kubelet-log", "failed to load kubelet config file")


def pressed(s: Platform) -> None:
    told = node("w1")
    told["status"]["conditions"].append({"type": "DiskPressure", "status": "True"})
    s.api[p.NODES] = (told,)


def other_version(s: Platform) -> None:
    text = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v1.30.0\n"
    s.api[ApiObject("v1", "ConfigMap", "kubeadm-config", "kube-system")] = {"data": {"ClusterConfiguration": text}}


def two_balancers() -> Platform:
    pair = [{"name": "lb1", "address": "10.0.0.20"}, {"name": "lb2", "address": "10.0.0.21"}]
    hosts = {"lb": pair, "masters": [{"name": "m1", "address": "10.0.0.1"}]}
    return Platform(cluster=cluster_of(hosts=hosts, lb={"vip": {"address": "10.0.0.30", "interface": "eth0"}}))


def stored(waited: int) -> Platform:
    """With a log store that has not received the journal of w1 for this many seconds."""
    made = Platform(cluster=cluster_of(logging={"store": "victorialogs"}))
    made.api[ApiObject("apps/v1", "Deployment", "victoria-logs", "central-logs")] = deployment(1, 1)
    made.facts["w1"][WAITING] = CommandFact(0, f"{waited}\n")
    return made


def alerted(*names: str, made: Platform | None = None) -> Platform:
    """With a log store, about which Prometheus has these alerts."""
    made = made or stored(0)
    result = [{"metric": {"alertname": name, "node": "w1", "pod": "vlagent"}} for name in names]
    made.of_kubelet("m1", "alerts", json.dumps({"status": "success", "data": {"result": result}}))
    return made


def test_a_full_log_store_is_the_cause_of_lines_that_wait() -> None:
    assert not alerted().findings
    found = alerted("LogCollectorBehind", "LogStoreFilling", "LogStoreFull").only
    assert found.finding.brief == "the log store refuses new lines on w1"
    assert [one.check for one in found.follows] == ["logging.behind"]


def test_a_restart_of_the_log_store_is_no_finding() -> None:
    assert "logging.journals" not in told(stored(540))


def with_gpu(report: str, allocatable: int = 2) -> Platform:
    """With two cards in w1, which reports this."""
    cluster = cluster_of()
    first, second = cluster.hosts.workers
    made = Platform(
        cluster=cluster.with_hosts(workers=(first.model_copy(update={"gpu": Gpu(vendor="nvidia")}), second))
    )
    made.facts["w1"][REPORT] = CommandFact(0, report)
    listed = node("w1")
    listed["status"] |= {"capacity": {"nvidia.com/gpu": "2"}, "allocatable": {"nvidia.com/gpu": str(allocatable)}}
    made.api[p.NODES] = (listed,)
    return made


def test_a_fault_of_an_application_on_a_card_is_no_finding() -> None:
    assert not [one for one in told(with_gpu("xid NVRM: Xid (PCI:0000:01:00): 13, pid=7\n")) if one.startswith("gpu.")]


def with_broken_addon() -> Platform:
    made = Platform()
    change = Broken(UserAddon(name="team", manifests="team"), "team: no such files").diff(Facts())
    made.changes = {API: [change]}
    return made


def without_log_plugin(s: Platform) -> None:
    grafana = pod("grafana")
    grafana["metadata"]["namespace"] = "monitoring"
    ended = {"terminated": {"exitCode": 0, "message": "grafana.com does not answer"}}
    grafana["status"]["initContainerStatuses"] = [{"name": "log-plugin", "state": ended}]
    has(s, grafana)


def local(**more: object) -> Callable[[Platform], object]:
    def set_(s: Platform) -> None:
        s.local = replace(Local(), **more)  # type: ignore[arg-type]

    return set_


def with_ml_stores(**known):
    made = Platform(cluster=cluster_of(ml={"tracking": True}, ingress={"domain": "ml.example.org"}))
    local(**known)(made)
    return made


PRODUCED: dict[str, list[Callable[[], Platform]]] = {
    "kubelet.config": [on_healthy(kubelets_words)],
    "etcd.quorum": [on_healthy(lambda s: s.etcd_stops("m3"))],
    "etcd.data": [on_healthy(lambda s: s.etcd_data_is_lost("m2"))],
    "extensions.broken": [on_healthy(dead_webhook)],
    "pdb.overlap": [on_healthy(two_budgets)],
    "api.none": [on_healthy(no_api_server)],
    "node.pressure": [on_healthy(pressed)],
    "metallb.pool": [with_pool(lambda s: s.api.update({METALLB_POOL: ABSENT}))],
    "metallb.waiting": [with_pool(lambda s: has(s, service("b")))],
    "ingress.address": [with_pool(lambda s: s.api.update({INGRESS_LB: {"status": {}}}))],
    "lb.vip": [two_balancers],
    "cluster.config": [on_healthy(other_version)],
    "backup.none": [on_healthy(local())],
    "backup.local": [Platform],
    "backup.destination": [with_ml_stores],
    "backup.keycopy": [lambda: with_ml_stores(lone_key="/x")],
    "backup.key": [on_healthy(local(lone_key="/x"))],
    "version.eol": [on_healthy(local(warnings=(("versions.kubernetes", "old"),)))],
    "file.warnings": [on_healthy(local(warnings=(("hosts.masters", "two masters"),)))],
    "host.cgroup": [on_healthy(lambda s: system(s, "w1", cgroup_version=1))],
    "lb.single": [Platform],
    "dns.spread": [lambda: with_dns_on("w1", "w1")],
    "exposure.metrics": [lambda: Platform(cluster=cluster_of(security={"firewall": False}))],
    "monitoring.targets": [lambda: watched([{"job": "etcd"}])],
    "monitoring.watchdog": [lambda: watched([], watchdog=[{}])],
    "monitoring.plugin": [on_healthy(without_log_plugin)],
    "monitoring.receivers": [lambda: watched([])],
    "exposure.monitoring": [lambda: watched([])],
    "monitoring.replicas": [lambda: watched([])],
    "ingress.allowlists": [with_allow_list],
    "ingress.names": [with_claimed_name],
    "backup.volumes": [with_volume_backups],
    "backup.unsaved": [with_volume],
    "logging.space": [lambda: alerted("LogStoreFilling")],
    "logging.behind": [lambda: alerted("LogCollectorBehind")],
    "logging.refused": [lambda: alerted("LogLinesLost")],
    "logging.journals": [lambda: stored(660)],
    "ml.database": [lambda: TestWhatIsSwitchedOn().platform("ml.database")],
    "ml.objects": [lambda: TestWhatIsSwitchedOn().platform("ml.objects")],
    "ml.keeper": [lambda: TestWhatIsSwitchedOn().platform("ml.keeper")],
    "ml.store": [lambda: TestWhatIsSwitchedOn().platform("ml.store")],
    "ml.copies": [lambda: alerted("MlCopiesMissing", made=TestWhatIsSwitchedOn().platform())],
    "gpu.nouveau": [lambda: with_gpu("error NVIDIA-SMI has failed\nnouveau loaded\n")],
    "gpu.driver": [lambda: with_gpu("error nvidia-smi is not installed\n")],
    "gpu.fabric": [lambda: with_gpu("card NVIDIA H100, 81559, 580.95.05\nno-fabric the driver lists an NVSwitch\n")],
    "gpu.kernel": [lambda: with_gpu("kernel 6.1.0-30-amd64\n")],
    "gpu.xid": [lambda: with_gpu("xid NVRM: Xid (PCI:0000:01:00): 79, pid=7\n")],
    "gpu.cdi": [lambda: with_gpu("stale /usr/lib/libcuda.so.1 no longer exists\n")],
    "gpu.nvlink": [lambda: with_gpu("fabric-starts 2\n")],
    "gpu.uvm": [lambda: with_gpu("without-uvm /var/run/cdi/k8s.device-plugin.nvidia.com-gpu.json\n")],
    "gpu.plugin": [lambda: with_gpu("", allocatable=1)],
    "folders.readable": [lambda: Platform(cluster=cluster_of(ml={"folders": [{"name": "sets", "path": "/data"}]}))],
    "shared.folder": [lambda: Platform(cluster=cluster_of(ml={"shared": {"path": "/mnt/ml"}}))],
    "workbench.keeper": [lambda: with_caches(keeper=ABSENT)],
    "workbench.caches": [lambda: with_caches(free=18)],
    "workbench.unsaved": [with_waiting_files],
    "workbench.archives": [without_archive],
    "workbench.programs": [with_older_programs],
    "workbench.needs": [without_code_of_a_schedule],
    "ml.dumps": [lambda: with_dumps((40, 5))],
    "workbench.collection": [with_failed_collection],
    "addons.state": [with_broken_addon],
    "api.deprecated": [lambda: watched([], [{"removed_release": "1.32"}])],
}
"""In addition to CASES, MORE and ADVISED."""
for _check, _, _sicken, _ in (*CASES, *MORE):
    PRODUCED.setdefault(_check, []).append(on_healthy(_sicken))
for _check, _sicken, _, _ in ADVISED:
    PRODUCED.setdefault(_check, []).append(on_healthy(_sicken))
for _check in ADDONS:
    PRODUCED.setdefault(_check, []).append(lambda _check=_check: TestWhatIsSwitchedOn().platform(_check))  # type: ignore[misc]


def told(platform: Platform) -> set[str]:
    """Ids of all findings: causes, consequences and advice."""

    def of(found: tuple[Diagnosed, ...]) -> set[str]:
        return {one.check for one in found} | {check for one in found for check in of(one.follows)}

    diagnosis = platform.diagnosis()
    return of(diagnosis.findings) | of(diagnosis.advice)


@pytest.mark.parametrize("check", [c.id for c in CHECKS])
def test_every_check_has_a_test_that_triggers_it(check: str) -> None:
    assert check in PRODUCED, "no test triggers this check"
    assert all(check in told(made()) for made in PRODUCED[check])


def test_every_tested_check_exists() -> None:
    assert set(PRODUCED) == {c.id for c in CHECKS}


def test_every_check_passes_on_some_healthy_platform() -> None:
    """On at least one healthy platform each check runs and finds nothing."""
    heeded = Platform(
        cluster=cluster_of(
            security={"expose_metrics": False, "firewall": True},
            backup=COPIED,
            hosts={"masters": [{"name": "m1", "address": "10.0.0.1"}]},
        )
    )
    silent: set[str] = set()
    switched_on = TestWhatIsSwitchedOn().platform()
    for well in (Platform(), heeded, with_pool(lambda s: None)(), watched([]), switched_on):
        diagnosis = well.diagnosis()
        silent |= {c.id for c in CHECKS} - told(well) - {s.check for s in diagnosis.skipped}
    assert {c.id for c in CHECKS} - silent == set()


ROWS: tuple[tuple[str, str, str], ...] = (
    # Number, what a person who runs such platforms looks at, and the checks that look at it; in brackets why none does.
    ("1", "pinned host key", "host.hostkey"),
    ("2", "root by sudo", "host.sudo"),
    ("3", "system and architecture", "host.os"),
    ("4", "machines that are copies of one another", "host.unique"),
    ("5", "clocks", "host.time"),
    ("6", "swap", "host.swap"),
    ("7", "kernel modules", "host.modules"),
    ("8", "kernel settings", "host.sysctl"),
    ("9", "cgroup version", "host.cgroup"),
    ("10", "CPUs and memory of a role", "host.resources"),
    ("11", "space and inodes", "host.disk host.inodes host.readonly"),
    ("12", "etcd's disk", "etcd.fsync"),
    ("13", "interrupted dpkg", "host.dpkg"),
    ("14", "held packages", "host.packages"),
    ("15", "package sources", "host.repository"),
    ("16", "unattended upgrades", "host.unattended"),
    ("17", "waiting reboot, newer kernel", "host.reboot"),
    ("18", "ports between hosts", "net.ways net.vxlan lb.backends lb.ingress"),
    ("19", "nameservers, the endpoint's name", "host.resolver api.lb dns.answer"),
    ("20", "failed units", "host.units"),
    ("21", "conntrack table", "host.conntrack"),
    ("22", "inotify", "host.sysctl"),
    ("23", "out of memory", "pods.oom host.memory host.units"),
    ("24", "container runtime", "cri.up"),
    ("25", "cgroup driver", "cri.config"),
    ("26", "sandbox image", "cri.config"),
    ("27", "registry mirrors", "cri.config"),
    ("28", "runtime version", "cri.version"),
    ("29", "kubelet", "kubelet.up kubelet.config"),
    ("30", "kubelet's client certificate", "kubelet.cert"),
    ("31", "kubelets' serving certificates", "kubelet.csr"),
    ("32", "version skew", "kubelet.skew"),
    ("33", "API through the load balancer", "api.lb"),
    ("34", "each API server", "api.server api.none"),
    ("35", "names in the API's certificate", "api.san"),
    ("36", "anonymous health checks", "api.server"),
    ("37", "masters' kubelets behind the load balancer", "kubelet.localmode"),
    ("38", "flags that differ between masters", "cp.flags"),
    ("39", "deprecated APIs in use", "api.deprecated"),
    ("40", "static pods", "cp.manifest cp.controllers"),
    ("41", "leases of the controllers", "cp.leader"),
    ("42", "certificates that end", "cert.expiry"),
    ("43", "super-admin.conf", "cert.superadmin"),
    ("44", "modes of keys", "pki.keys"),
    ("45", "etcd members that answer", "etcd.member"),
    ("46", "etcd members that belong", "etcd.members etcd.removed etcd.data"),
    ("47", "etcd's majority", "etcd.quorum etcd.leader"),
    ("48", "etcd's data alike", "etcd.consistency etcd.alarm etcd.lag"),
    ("49", "etcd's alarms", "etcd.alarm"),
    ("50", "etcd's size", "etcd.size etcd.space"),
    ("51", "etcd's version", "etcd.version"),
    ("52", "backups", "backup.age backup.none backup.key backup.local"),
    ("53", "HAProxy's file", "lb.config lb.haproxy"),
    ("54", "HAProxy's servers", "lb.backends"),
    ("55", "pinned node ports", "ingress.nodeports lb.ingress"),
    ("56", "a lone load balancer, the shared address", "lb.single lb.vip"),
    ("57", "old processes of HAProxy", "lb.workers"),
    ("58", "Flannel, pod networks, MTU, VXLAN", "cni.flannel cni.podcidr net.mtu net.routes net.vxlan node.network"),
    ("59", "a bridge left over", "cni.leftover"),
    ("60", "the cluster's DNS", "dns.cluster dns.service dns.answer dns.loop"),
    ("61", "kube-proxy", "svc.kubeproxy"),
    ("62", "MetalLB's configuration", "metallb.pool metallb.webhook metallb.controller"),
    ("63", "MetalLB's addresses", "metallb.waiting ingress.address"),
    ("64", "who announces addresses", "metallb.speaker net.ways"),
    ("65", "the ingress controller and its version", "ingress.up version.eol"),
    ("66", "PROXY protocol", "ingress.proxyproto"),
    ("67", "nodes", "node.ready node.pressure node.cordoned"),
    ("68", "pods", "pods.crash pods.image pods.pending pods.terminating pods.evicted"),
    ("69", "disruption budgets, and what else stops a drain", "pdb.blocked pdb.overlap extensions.broken"),
    ("70", "claims and volumes", "storage.claims storage.released storage.provisioner"),
    ("71", "room for a failure", "capacity.spare"),
    ("72", "rights", "rbac.anonymous rbac.admins"),
    (
        "73",
        "scrape targets, receivers",
        "monitoring.targets monitoring.watchdog monitoring.receivers monitoring.alertmanager",
    ),
    ("74", "monitoring open to all", "exposure.monitoring exposure.metrics"),
    ("75", "log pipeline", "logging.store logging.space logging.behind logging.refused logging.journals"),
    ("76", "end of life", "version.eol"),
    ("77", "a golden prediction", "[the platform installs no model server yet]"),
    ("78", "GPUs", "node.devices"),
    ("79", "network policies", "policies.enforcer policies.writer policies.closed"),
)


@pytest.mark.parametrize(("number", "what", "ids"), ROWS, ids=[row[0] for row in ROWS])
def test_every_known_problem_has_a_check_or_a_reason_for_none(number: str, what: str, ids: str) -> None:
    assert ids.startswith("[") or set(ids.split()) <= {c.id for c in CHECKS}, what


def test_the_list_of_problems_is_complete() -> None:
    assert [int(row[0]) for row in ROWS] == list(range(1, 80))
    assert [row[0] for row in ROWS if row[2].startswith("[")] == ["77"]
    assert len(CHECKS) >= 78


def test_a_member_without_a_revision_is_not_compared(sick: Platform) -> None:
    for name in ("m1", "m2", "m3"):
        sick.of_master(name, "status", status_line(header={}))
    assert "etcd.consistency" in {s.check for s in sick.diagnosis().skipped}


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.id)
def test_the_id_of_a_check_names_its_file(check: Check) -> None:
    """`etcd.quorum` is defined in doctor/checks/etcd.py, or in a module of the package doctor/checks/etcd, or by its
    add-on."""
    if owners := [one for one in addons() for own in one.checks.CHECKS.values() if check.id in (c.id for c in own)]:
        assert len(owners) == 1
        return
    folder = Path(checks.__file__).parent
    files = [
        f for f in folder.rglob("*.py") if re.search(rf'[cC]heck(\.named)?\(\s*"{re.escape(check.id)}"', f.read_text())
    ]
    assert [f.relative_to(folder).parts[0].removesuffix(".py") for f in files] == [check.area]


def test_every_check_that_is_defined_is_listed():
    of_addons = {one.id for addon in addons() for one in vars(addon.checks).values() if isinstance(one, Check)}
    of_addons |= {one.id for addon in addons() for several in addon.checks.CHECKS.values() for one in several}
    assert {check.id for check in CHECKS} == of_addons | _DEFINED.keys()
