"""Checks of connections between nodes, of masters and of users' workloads."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from sick import (
    APISERVER,
    NOW,
    Platform,
    certificate,
    cluster_of,
    deployment,
    flags,
    ingress_service,
    item,
    lease,
    node,
    pod,
    service,
    status_line,
)
from test_checks import Case, listed, on, system, versions

from mlops_infra.addons.ingress.checks import INGRESS_CONFIG
from mlops_infra.addons.policies.addon import POLICIES
from mlops_infra.addons.policies.objects import ENFORCER, WRITER
from mlops_infra.core import ABSENT
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.check import Severity
from mlops_infra.doctor.checks.net import RESTART_FLANNEL
from mlops_infra.phases.host.container_signals import RESTRICTION

POOL = {"metallb": {"pool": ["10.0.0.100-10.0.0.101"]}}
WATCHED: dict[str, Any] = {"monitoring": {"enabled": True, "receivers": []}, "security": {"firewall": False}}


def has(s: Platform, *objects: dict[str, Any]) -> None:
    """Adds objects to those of a healthy platform."""
    s.api[p.OBJECTS] = (*s.api[p.OBJECTS], *objects)


def api_certificate(s: Platform, host: str, *names: str) -> None:
    s.say(host, p.CERTIFICATES, "certificate", f"{APISERVER}\t{certificate(NOW + timedelta(300), names)}")


def shut(s: Platform, *ways: tuple[str, str], key: str = "way", how: str = "no response") -> None:
    """Pairs of the host that connects, and address with port."""
    for asker in dict.fromkeys(w[0] for w in ways):
        s.of_kubelet(asker, key, *(f"{to} {how}" for by, to in ways if by == asker))


def budget(allowed: int, healthy: int = 3, pods: int = 3, name: str = "web", space: str = "shop") -> dict[str, Any]:
    status = {"disruptionsAllowed": allowed, "currentHealthy": healthy, "expectedPods": pods}
    return item("PodDisruptionBudget", name, space, status=status)


def claim(minutes: int = 60, phase: str = "Pending") -> dict[str, Any]:
    return item("PersistentVolumeClaim", "data", minutes=minutes, spec={}, status={"phase": phase})


def claiming() -> dict[str, Any]:
    return pod("db") | {"spec": {"nodeName": "w1", "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}}


def killed(minutes: int) -> dict[str, Any]:
    at = (NOW - timedelta(minutes=minutes)).isoformat().replace("+00:00", "Z")
    found = pod("hungry")
    state = {"terminated": {"reason": "OOMKilled", "finishedAt": at}}
    found["status"]["containerStatuses"][0]["lastState"] = state
    return found


def binding(name: str, role: str, subject: str, **labels: str) -> dict[str, Any]:
    found = item("ClusterRoleBinding", name, roleRef={"name": role}, subjects=[{"kind": "Group", "name": subject}])
    found["metadata"]["labels"] = labels
    return found


def grant(role: str, days: int, team: str = "") -> dict[str, Any]:
    found = binding(f"{role}-{days}", "view", "ada")
    note = {"for": "ada", "role": role, "team": team, "expires": (NOW + timedelta(days=days)).isoformat()}
    found["metadata"]["annotations"] = {"mlops-infra-access": json.dumps(note)}
    return found


def without_flannel(name: str) -> dict[str, Any]:
    """A node that joins at the moment: no other node has a route to it."""
    joining = node(name)
    del joining["metadata"]["annotations"]
    return joining


def devices(s: Platform, name: str, has_: str, gives: str) -> None:
    told = node("w1")
    told["status"] |= {"capacity": {name: has_}, "allocatable": {name: gives}}
    listed(s, told)


def counts(s: Platform, host: str, applied: int, revision: int) -> None:
    header = {"member_id": "161", "revision": str(revision)}
    s.of_master(host, "status", status_line(header=header, raftAppliedIndex=str(applied)))


def old_repository(s: Platform, *lines: str) -> None:
    s.say("w1", p.MACHINE, "repository", *lines)


def both(s: Platform, key: str, value: str) -> None:
    for name in ("w1", "w2"):
        s.say(name, p.MACHINE, key, value)


def restricted(s: Platform, value: str = "1", stacked: int = 0) -> None:
    """Gives w1 a kernel of Ubuntu with this restriction, and so many processes with a stacked label."""
    s.say("w1", p.MACHINE, "restriction", value)
    s.say("w1", p.MACHINE, "stacked", str(stacked))


DEB = "/etc/apt/sources.list.d/{}:1 https://pkgs.k8s.io/core:/stable:/v{}/deb"
NODES = ("m1", "m2", "m3", "w1", "w2")

MORE: list[Case] = [
    ("cri.signals", "w1", restricted, "set `containerd.allow_signals: true` in cluster.yaml, then mlops-infra up"),
    ("host.os", "w1", lambda s: system(s, "w1", os_version="10"), "mlops-infra up --limit w1"),
    ("host.os", "w1", lambda s: system(s, "w1", arch="riscv64"), "install one of"),
    ("host.resources", "m1", lambda s: system(s, "m1", cpus=1), "give m1 more"),
    ("host.resources", "w1", lambda s: system(s, "w1", memory=512 << 20), "give w1 more"),
    ("host.repository", "w1", lambda s: s.drift("w1", "apt-repository:kubernetes"), "mlops-infra up --limit w1"),
    ("host.repository", "w1", lambda s: old_repository(s, DEB.format("old.list", "1.28")), "sed -i --follow-symlinks"),
    ("host.repository", "w1", lambda s: old_repository(s, DEB.format("all.sources", "1.28")), "add `Enabled: no`"),
    ("host.unattended", "w1", lambda s: s.drift("w1", "file:/etc/apt/apt.conf.d/52mlops-infra"), "up --limit w1"),
    ("host.unique", "", lambda s: system(s, "w2", hostname="w1"), "hostnamectl"),
    (
        "host.unique",
        "",
        lambda s: [s.say(n, p.MACHINE, "mac", "02:00:00:00:00:01") for n in ("w1", "w2")],
        "ip -br link",
    ),
    ("host.unique", "", lambda s: both(s, "uuid", "4c4c4544-1"), "product_uuid"),
    ("net.ways", "", lambda s: shut(s, ("m1", "10.0.0.11 10250")), on("w1", "'{ iptables-save; nft list")),
    ("net.vxlan", "", lambda s: shut(s, ("w1", "10.244.12.0 10256"), key="vxlan"), "UDP 8472"),
    ("net.mtu", "w1", lambda s: s.of_kubelet("w1", "mtu", "1450 eth0 1400"), on("w1", f"'{RESTART_FLANNEL}'")),
    ("net.routes", "w1", lambda s: s.of_kubelet("w1", "peers", ""), on("w1", f"'{RESTART_FLANNEL}'")),
    ("policies.enforcer", "", lambda s: s.api.update({ENFORCER: ABSENT}), "up --only policies"),
    (
        "policies.writer",
        "",
        lambda s: s.api.update({WRITER: deployment(0, 0)}),
        "scale deployment/network-policy-writer",
    ),
    ("policies.closed", "", lambda s: s.api.update({POLICIES: ()}), "up --only policies"),
    ("cni.podcidr", "w1", lambda s: listed(s, node("w1", podCIDR="")), "kube-controller-manager"),
    ("cni.leftover", "w1", lambda s: s.of_kubelet("w1", "cni", "10.244.77.0/24"), "ip link delete cni0"),
    ("dns.answer", "", lambda s: s.of_kubelet("w1", "dns", "no response"), "--limit w1 -- '{ iptables-save"),
    ("dns.answer", "", lambda s: [s.of_kubelet(n, "dns", "code 3, 0 answers") for n in NODES], "k8s-app=kube-dns"),
    ("api.san", "m2", lambda s: api_certificate(s, "m2", "api.c.internal", "10.0.0.20"), "up --limit m2"),
    ("cp.flags", "", lambda s: s.of_master("m2", "flag", *flags("m2", profiling="false")), "control-plane apiserver"),
    ("cp.leader", "", lambda s: s.api.update({p.LEASES[0]: lease(300)}), "component=kube-controller-manager"),
    ("etcd.consistency", "", lambda s: counts(s, "m2", 6000, 2000), "endpoint hashkv"),
    ("etcd.consistency", "", lambda s: counts(s, "m2", 5000, 9000), "endpoint hashkv"),
    (
        "lb.workers",
        "lb1",
        lambda s: s.say("lb1", p.BALANCER, "processes", "30"),
        on("lb1", "systemctl restart haproxy"),
    ),
    ("ingress.nodeports", "", lambda s: s.api.update({p.OBJECTS: (ingress_service(30001),)}), "mlops-infra up"),
    (
        "ingress.proxyproto",
        "",
        lambda s: s.api.update({INGRESS_CONFIG: {"data": {"use-proxy-protocol": "true"}}}),
        "patch configmap",
    ),
    ("storage.claims", "", lambda s: has(s, claim(), claiming()), "-n shop describe pvc data"),
    ("pods.oom", "", lambda s: has(s, killed(20)), "-n shop describe pod hungry"),
    ("pdb.blocked", "", lambda s: has(s, budget(0)), "-n shop describe pdb web"),
    (
        "svc.externalips",
        "",
        lambda s: has(s, item("Service", "a", "shop", spec={"externalIPs": ["10.0.0.9", "10.0.0.20"]})),
        "-n shop patch service a",
    ),
    ("rbac.anonymous", "", lambda s: has(s, binding("x", "view", "system:anonymous")), "delete clusterrolebinding x"),
    ("node.devices", "w1", lambda s: devices(s, "nvidia.com/gpu", "4", "3"), "describe node w1"),
]


@pytest.mark.parametrize(("check", "host", "sicken", "remedy"), MORE, ids=[f"{c[0]}-{n}" for n, c in enumerate(MORE)])
def test_each_problem_is_the_first_finding_with_its_remedy(
    sick: Platform, check: str, host: str, sicken: Callable[[Platform], object], remedy: str
) -> None:
    sicken(sick)
    assert sick.reported[:1] == [(check, host)]
    assert remedy in sick.findings[0].finding.remedy
    assert sick.findings[0].finding.cause


@pytest.mark.parametrize(
    "well",
    [
        lambda s: old_repository(s, DEB.format("kubernetes.sources", "1.31")),
        lambda s: both(s, "uuid", "03000200-0400-0500-0006-000700080009"),
        lambda s: shut(s, ("m1", "10.0.0.1 10250")),
        lambda s: shut(s, ("m1", "192.0.2.9 10250")),
        lambda s: shut(s, ("w1", "10.244.11.0 10256"), key="vxlan"),
        lambda s: s.of_kubelet("w1", "mtu", "1450 eth0 9000"),
        lambda s: s.of_kubelet("w1", "peers"),
        lambda s: [listed(s, without_flannel("w2")), s.of_kubelet("w1", "peers", "10.244.1.0 10.244.2.0 10.244.3.0")],
        lambda s: s.of_kubelet("w1", "cni"),
        lambda s: s.of_kubelet("w1", "dns"),
        lambda s: api_certificate(s, "m2"),
        lambda s: api_certificate(s, "m2", "API.c.internal", "10.0.0.20", "10.0.0.2", "kubernetes"),
        lambda s: s.of_master("m2", "flag"),
        lambda s: s.of_master("m2", "flag", *reversed(flags("m2"))),
        lambda s: s.api.update({p.LEASES[0]: lease(20)}),
        lambda s: s.api.update({p.LEASES[0]: ABSENT}),
        lambda s: s.api.update({p.LEASES[1]: lease(-30)}),
        lambda s: counts(s, "m2", 5500, 4600),
        lambda s: counts(s, "m2", 1000, 100),
        lambda s: s.say("lb1", p.BALANCER, "processes", "3"),
        lambda s: has(s, claim(minutes=1), claiming()),
        lambda s: has(s, claim()),
        lambda s: has(s, claim(phase="Bound"), claiming()),
        lambda s: has(s, killed(90)),
        lambda s: has(s, budget(1)),
        lambda s: has(s, budget(0, name="postgres-one-primary", space="mlops-ml")),
        lambda s: has(s, budget(0, healthy=2)),
        lambda s: has(s, budget(0, healthy=0, pods=0)),
        lambda s: has(s, binding("x", "system:public-info-viewer", "system:unauthenticated")),
        lambda s: devices(s, "nvidia.com/gpu", "4", "4"),
        lambda s: devices(s, "memory", "4Gi", "3Gi"),
        lambda s: has(s, service()),
    ],
)
def test_similar_but_harmless_states_are_no_finding(sick: Platform, well: Callable[[Platform], object]) -> None:
    well(sick)
    assert [(f.check, f.finding.brief) for f in sick.findings] == []


class TestWays:
    def test_blocked_connections_are_grouped_by_their_common_host(self, sick: Platform) -> None:
        shut(sick, *((by, f"10.0.0.11 {port}") for by in ("m1", "m2", "m3") for port in (10250, 7946)))
        assert sick.only.finding.brief == "m1, m2, m3 cannot connect to w1, TCP port 7946, 10250"
        assert sick.only.finding.hosts == ("w1",)

    def test_a_host_without_outgoing_connections_is_one_finding(self, sick: Platform) -> None:
        shut(sick, ("m1", "10.0.0.11 10250"), ("m1", "10.0.0.12 10250"), ("m1", "10.0.0.2 2380"))
        assert "m1" in sick.only.finding.brief
        assert sick.only.finding.remedy.startswith("mlops-infra hosts exec --limit m1 ")

    def test_connections_to_an_unreachable_host_are_not_reported(self, sick: Platform) -> None:
        shut(sick, *((by, "10.0.0.11 10250") for by in ("m1", "m2", "m3")))
        shut(sick, ("m1", "10.244.11.0 10256"), key="vxlan")
        sick.lose("w1")
        assert sick.only.check == "host.ssh"
        assert not {f.check for f in sick.only.follows} & {"net.ways", "net.vxlan"}

    def test_a_blocked_port_is_the_cause_of_a_broken_tunnel(self, sick: Platform) -> None:
        shut(sick, ("m1", "10.0.0.11 10250"))
        shut(sick, ("m1", "10.244.11.0 10256"), key="vxlan")
        assert sick.only.check == "net.ways"
        assert [f.check for f in sick.only.follows] == ["net.vxlan"]

    def test_lost_routes_are_the_cause_of_a_broken_tunnel_and_no_filtered_port(self, sick: Platform) -> None:
        sick.of_kubelet("w1", "peers", "10.244.1.0 10.244.2.0")
        shut(sick, *((by, "10.244.11.0 10256") for by in ("m1", "m2", "m3", "w2")), key="vxlan")
        assert (sick.only.check, sick.only.host) == ("net.routes", "w1")
        assert "2 of 4 other nodes" in sick.only.finding.brief
        assert sick.only.finding.evidence == (
            "no route via 10.244.3.0 dev flannel.1\nno route via 10.244.12.0 dev flannel.1"
        )
        assert [f.check for f in sick.only.follows] == ["net.vxlan"]

    def test_failing_dns_is_a_consequence_of_the_tunnel_and_its_node(self, sick: Platform) -> None:
        shut(sick, ("w1", "10.244.12.0 10256"), key="vxlan")
        sick.of_kubelet("w1", "dns", "no response")
        assert sick.only.check == "net.vxlan"
        assert [f.check for f in sick.only.follows] == ["dns.answer"]

    def test_problems_of_another_node_do_not_explain_an_isolated_node(self, sick: Platform) -> None:
        shut(sick, *((by, "10.244.12.0 10256") for by in ("m1", "m2", "m3", "w1")), key="vxlan")
        listed(sick, node("w1", ready="False"))
        assert {f.check for f in sick.findings} == {"node.ready", "net.vxlan"}

    def test_missing_coredns_is_the_cause_of_failing_dns(self, sick: Platform) -> None:
        sick.api[p.COREDNS] = deployment(0, 0)
        for name in NODES:
            sick.of_kubelet(name, "dns", "Connection refused")
        assert sick.only.check == "dns.cluster"
        assert [f.check for f in sick.only.follows] == ["dns.answer"]

    def test_without_nodes_in_the_api_their_networks_are_not_checked(self, sick: Platform) -> None:
        sick.api[p.NODES] = ABSENT
        assert "cni.podcidr" in {s.check for s in sick.diagnosis().skipped}


class TestMasters:
    def test_a_missing_optional_certificate_name_is_a_warning(self) -> None:
        more = Platform(cluster=cluster_of(kubeadm={"cert_sans": ["k8s.example.org"]}))
        found = [f for f in more.findings if f.check == "api.san"]
        assert {f.host for f in found} == {"m1", "m2", "m3"}
        assert {f.severity for f in found} == {Severity.WARNING}
        assert "k8s.example.org" in found[0].finding.brief

    def test_a_certificate_without_the_masters_own_address_is_an_error(self, sick: Platform) -> None:
        api_certificate(sick, "m2", "api.c.internal", "10.0.0.20")
        assert sick.only.severity is Severity.ERROR

    def test_the_master_with_other_flags_is_named_with_the_flag(self, sick: Platform) -> None:
        sick.of_master("m3", "flag", *flags("m3", audit_log_path="/x"))
        assert sick.only.finding.brief == (
            "kube-apiserver on m3 has other flags than on the other masters: audit-log-path"
        )
        assert sick.only.finding.hosts == ("m3",)


class TestAddresses:
    def test_a_waiting_service_is_reported_with_the_usage_of_the_pool(self) -> None:
        one = Platform(cluster=cluster_of(**POOL))
        has(one, service("a", "10.0.0.100"), service("b"))
        assert one.only.check == "metallb.waiting"
        assert "describe service b" in one.only.finding.remedy
        has(one, service("c", "10.0.0.101"))
        assert "the pool is exhausted" in one.only.finding.brief
        assert "set-pool" in one.only.finding.remedy

    @pytest.mark.parametrize(
        "fine",
        [
            service("a", "10.0.0.100"),
            service("young", minutes=1),
            item("Service", "other", spec={"type": "LoadBalancer", "loadBalancerClass": "x"}),
            item("Service", "inside", spec={"type": "ClusterIP"}),
        ],
    )
    def test_services_with_an_address_or_of_another_class_are_not_reported(self, fine: dict[str, Any]) -> None:
        one = Platform(cluster=cluster_of(**POOL))
        has(one, fine)
        assert one.findings == ()
        assert "metallb.waiting" not in {s.check for s in one.diagnosis().skipped}


def watched(
    targets: list[dict[str, str]],
    deprecated: list[dict[str, str]] | None = None,
    watchdog: list[dict[str, str]] | None = None,
) -> Platform:
    """Monitoring is on, and Prometheus responds only to m2."""
    made = Platform(cluster=cluster_of(**WATCHED))
    for name, found in (("targets", targets), ("deprecated", deprecated or []), ("watchdog", watchdog or [])):
        result = [{"metric": one, "value": [1, "0"]} for one in found]
        made.of_kubelet("m2", name, json.dumps({"status": "success", "data": {"result": result}}))
    for probe in {probe for c in CHECKS for probe in c.api(made.cluster)} - set(made.api):
        made.api[probe] = deployment(1, 1)
    return made


class TestWatching:
    def test_targets_that_prometheus_does_not_reach_are_reported(self) -> None:
        assert [f.check for f in watched([]).findings] == []
        assert "monitoring.targets" not in {s.check for s in watched([]).diagnosis().skipped}
        one = watched([{"job": "etcd", "instance": "10.0.0.1:2381"}])
        assert one.only.finding.brief == "Prometheus has not scraped etcd at 10.0.0.1:2381 for ten minutes"

    def test_undelivered_alerts_are_reported_with_the_broken_part(self) -> None:
        silent = watched([], watchdog=[{"alertname": "Watchdog", "alertstate": "firing"}]).only
        assert (silent.check, "does not evaluate its alert rules" in silent.finding.brief) == (
            "monitoring.watchdog",
            True,
        )
        assert "Alertmanager receives no alerts" in watched([], watchdog=[{}]).only.finding.brief

    def test_only_apis_that_will_be_removed_are_advice(self) -> None:
        stays = {"resource": "endpoints", "version": "v1"}
        goes = {"resource": "flowschemas", "version": "v1beta3", "group": "flowcontrol", "removed_release": "1.32"}
        assert "api.deprecated" not in {a.check for a in watched([], [stays]).diagnosis().advice}
        (one,) = (a for a in watched([], [stays, goes]).diagnosis().advice if a.check == "api.deprecated")
        assert "flowschemas.v1beta3.flowcontrol (removed in 1.32)" in one.finding.brief

    def test_missing_receivers_and_open_metrics_are_advice(self) -> None:
        standing = {"monitoring.receivers", "exposure.monitoring"}
        assert standing <= {a.check for a in watched([]).diagnosis().advice}
        assert not standing & {a.check for a in Platform().diagnosis().advice}


def slow_disk(s: Platform, late: int) -> None:
    s.of_kubelet("m2", "etcd-wal", "0.001 10", f"0.128 {10_000 - late}", "0.256 10000", "+Inf 10000")


def kernels(s: Platform, runs: str, *installed: str) -> None:
    system(s, "w1", kernel=runs)
    s.say("w1", p.MACHINE, "kernel", *installed)


def room(s: Platform, cpu: str) -> None:
    """Two workers of 4 CPUs; pods on them ask for `cpu` in all, and as much again that does not move."""
    for name in ("w1", "w2"):
        told = node(name)
        told["status"]["allocatable"] = {"cpu": "4", "memory": "8Gi"}
        listed(s, told)
    asks = {"containers": [{"resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}], "nodeName": "w1"}
    daemon = pod("agent") | {"spec": asks}
    daemon["metadata"] |= {"ownerReferences": [{"kind": "DaemonSet", "name": "agent"}]}
    has(s, pod("big") | {"spec": asks}, daemon)


def in_maintenance(s: Platform) -> None:
    marks = {"name": "w1", "annotations": {"mlops-infra/maintenance": "2026-11-23T11:00:00Z"}}
    listed(s, {**node("w1", unschedulable=True), "metadata": marks})


ADVISED: list[tuple[str, Callable[[Platform], object], Callable[[Platform], object], str]] = [
    # Check, what brings it, what is near it and does not, words of the remedy.
    ("node.maintenance", in_maintenance, lambda s: None, "maintenance off w1"),
    ("etcd.fsync", lambda s: slow_disk(s, 200), lambda s: slow_disk(s, 90), "component=etcd"),
    (
        "exposure.externalips",
        lambda s: s.of_master("m2", "flag", "kube-apiserver.yaml:- --enable-admission-plugins=NodeRestriction"),
        lambda s: s.api.update({p.NO_EXTERNAL_IPS: {}}),
        "kind: ValidatingAdmissionPolicyBinding",
    ),
    (
        "cert.superadmin",
        lambda s: s.say("m1", p.CERTIFICATES, "certificate", f"/etc/kubernetes/super-admin.conf\t{certificate(NOW)}"),
        lambda s: None,
        "rm /etc/kubernetes/super-admin.conf",
    ),
    (
        "kubelet.localmode",
        lambda s: s.of_master("m2", "server", "https://api.c.internal:6443"),
        lambda s: s.of_master("m2", "server"),
        "https://10.0.0.2:6443",
    ),
    (
        "pods.evicted",
        lambda s: has(s, pod("old") | {"status": {"phase": "Failed", "reason": "Evicted"}}),
        lambda s: has(s, pod("old") | {"status": {"phase": "Failed", "reason": "Error"}}),
        "delete pods --field-selector",
    ),
    (
        "storage.released",
        lambda s: has(s, item("PersistentVolume", "pv1", status={"phase": "Released"})),
        lambda s: has(s, item("PersistentVolume", "pv1", status={"phase": "Bound"})),
        "describe pv pv1",
    ),
    ("capacity.spare", lambda s: room(s, "4500m"), lambda s: room(s, "3"), "hosts.workers"),
    (
        "access.expiry",
        lambda s: has(s, grant("operator", 6), grant("viewer", 30), grant("operator", 30, "vision")),
        lambda s: has(s, grant("viewer", 6), grant("operator", 8), grant("operator", -1, "vision")),
        "access kubeconfig --for ada --role operator",
    ),
    (
        "rbac.admins",
        lambda s: has(s, binding("x", "cluster-admin", "people")),
        lambda s: has(
            s,
            binding("cluster-admin", "cluster-admin", "system:masters"),
            binding("granted", "cluster-admin", "anna", **{"mlops-infra-access": "anna"}),
        ),
        "describe clusterrolebinding x",
    ),
    (
        "host.reboot",
        lambda s: kernels(s, "6.1.0-18-amd64", "6.1.0-18-amd64", "6.1.0-21-amd64"),
        lambda s: kernels(s, "6.1.0-21-amd64", "6.1.0-18-amd64", "6.1.0-21-amd64", "6.8.0-30-generic"),
        "hosts patch",
    ),
]


@pytest.mark.parametrize(("check", "sicken", "well", "remedy"), ADVISED, ids=[a[0] for a in ADVISED])
def test_advice_is_only_given_where_it_applies(
    check: str, sicken: Callable[[Platform], object], well: Callable[[Platform], object], remedy: str
) -> None:
    one, other = Platform(), Platform()
    sicken(one)
    (told,) = (a for a in one.diagnosis().advice if a.check == check)
    assert remedy in told.finding.remedy
    assert check not in {f.check for f in one.findings}
    well(other)
    assert check not in {a.check for a in other.diagnosis().advice}
    assert check not in {s.check for s in other.diagnosis().skipped}


ODD = "x;reboot $(id)"
"""The API accepts such names for certificate requests, which every node may create, and for RBAC objects."""


def odd_request(s: Platform) -> None:
    s.cluster = cluster_of(security={"approve_kubelet_certificates": False})
    spec = {"signerName": "kubernetes.io/kubelet-serving", "username": "system:node:w1"}
    made = item("CertificateSigningRequest", ODD, spec=spec)
    made["metadata"]["creationTimestamp"] = (NOW - timedelta(hours=1)).isoformat()
    has(s, made)


@pytest.mark.parametrize(
    ("check", "sicken"),
    [
        ("kubelet.csr", odd_request),
        ("rbac.anonymous", lambda s: has(s, binding(ODD, "view", "system:anonymous"))),
        ("rbac.admins", lambda s: has(s, binding(ODD, "cluster-admin", "people"))),
        ("host.units", lambda s: s.say("w1", p.MACHINE, "failed", ODD)),
    ],
)
def test_a_name_from_a_host_or_the_api_is_one_word_of_the_remedy(
    check: str, sicken: Callable[[Platform], object]
) -> None:
    sick = Platform()
    sicken(sick)
    found = sick.diagnosis()
    (told,) = (one for one in (*found.findings, *found.advice) if one.check == check)
    script = shlex.split(told.finding.remedy)[-1]
    assert shlex.split(script)[-1] == ODD


def test_a_disk_is_not_judged_by_few_writes(sick: Platform) -> None:
    sick.of_kubelet("m2", "etcd-wal", "0.128 100", "+Inf 900", "bad line")
    assert "etcd.fsync" not in {a.check for a in sick.diagnosis().advice}


def test_kubelet_localmode_is_only_checked_in_affected_minors() -> None:
    newer = Platform(cluster=cluster_of(versions={"kubernetes": "1.33.1"}))
    newer.of_master("m2", "server", "https://api.c.internal:6443")
    assert "kubelet.localmode" not in {a.check for a in newer.diagnosis().advice}


@pytest.mark.parametrize(("kubelet", "too_old"), [("v1.37.3", False), ("v1.38.0", True)])
def test_containerd_1_is_reported_where_kubernetes_no_longer_supports_it(
    sick: Platform, kubelet: str, too_old: bool
) -> None:
    versions(sick, "w1", kubeletVersion=kubelet, containerRuntimeVersion="containerd://1.7.27")
    briefs = [f.finding.brief for f in sick.findings if f.check == "cri.version"]
    assert briefs == (["containerd 1.7.27 is too old for Kubernetes 1.38"] if too_old else [])


@pytest.mark.parametrize(
    ("containerd", "value", "stacked", "severities"),
    [
        ("2.3.6", "1", 0, [Severity.WARNING]),
        ("2.3.6", "1", 7, [Severity.ERROR]),
        ("2.3.6", "0", 7, [Severity.ERROR]),
        ("2.3.6", "0", 0, []),
        ("2.3.8", "1", 7, []),
        ("2.3.8-0ubuntu1", "1", 7, []),
    ],
)
def test_blocked_signals_are_found_until_the_containers_have_started_again(
    sick: Platform, containerd: str, value: str, stacked: int, severities: list[Severity]
) -> None:
    versions(sick, "w1", containerRuntimeVersion=f"containerd://{containerd}")
    restricted(sick, value, stacked)
    found = [diagnosed for diagnosed in sick.findings if diagnosed.check == "cri.signals"]
    assert [diagnosed.severity for diagnosed in found] == severities
    for diagnosed in found:
        assert ("allow_signals" in diagnosed.finding.remedy) == (value == "1")
        assert ("reboot" in diagnosed.finding.remedy) == bool(stacked)


def test_a_restriction_that_cannot_be_read_is_not_called_absent(sick: Platform) -> None:
    restricted(sick, "unreadable")
    assert "cri.signals" in {skipped.check for skipped in sick.diagnosis().skipped}


def test_hosts_that_share_a_kernel_are_judged_by_their_processes() -> None:
    shared = Platform(cluster=cluster_of(host={"skip_sysctls": [RESTRICTION.key]}))
    restricted(shared)
    assert shared.findings == ()
    restricted(shared, stacked=1)
    assert f"remove {RESTRICTION.key}" in shared.only.finding.remedy


def test_the_age_of_leases_is_measured_by_the_masters_clock(sick: Platform) -> None:
    for name in list(sick.facts):
        sick.facts[name][p.SYSTEM] = replace(sick.facts[name][p.SYSTEM], clock=NOW.timestamp() - 3600)
    for probe in p.LEASES:
        sick.api[probe] = lease(3601)
    assert {one.check for one in sick.findings} == {"host.time"}


def test_several_objects_are_named_by_their_kind(sick: Platform) -> None:
    has(sick, budget(0), budget(0, name="api"))
    assert sick.only.finding.brief == "2 disruption budgets allow no eviction now: a drain waits until that changes"


@pytest.mark.parametrize(
    ("selector", "covers"),
    [
        ({}, True),
        ({"matchLabels": {"app": "web"}}, True),
        ({"matchLabels": {"app": "api"}}, False),
        ({"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "api"]}]}, True),
        ({"matchExpressions": [{"key": "app", "operator": "DoesNotExist"}]}, False),
        (None, False),
    ],
)
def test_a_budget_that_blocks_a_drain_names_its_workload(sick: Platform, selector: object, covers: bool) -> None:
    one = pod("front-5d8c-x")
    one["metadata"] |= {
        "ownerReferences": [{"kind": "ReplicaSet", "name": "front-5d8c"}],
        "labels": {"app": "web", "pod-template-hash": "5d8c"},
    }
    has(sick, one)
    has(sick, budget(0) | {"spec": {"selector": selector}})
    whose = " of Deployment front" if covers else ""
    assert sick.only.finding.evidence == f"shop/web: 3 pods{whose}, all healthy, no disruption allowed"
