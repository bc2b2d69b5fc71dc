import json
import socket
import subprocess
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from mlops_infra.core import (
    ABSENT,
    API,
    Command,
    CommandFact,
    Facts,
    Package,
    PackageFact,
    Stat,
    System,
    SystemFact,
)
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.kubeadm.config import cluster_configuration, ignored_preflight_errors
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.preflight.checks import PreflightFinding, judge, probes
from mlops_infra.phases.preflight.data_paths import data_paths
from mlops_infra.phases.preflight.ports import needed_ports, tcp_targets, udp_targets
from mlops_infra.phases.preflight.release import judge_releases, release_probe

GIB = 1024**3
GOOD = SystemFact(
    "debian", "13", "trixie", "x86_64", "6.12", "h", "id", 4, 8 * GIB, 1000.0, 2, (), "none"
)  # fmt: skip
BARE = "prepared no\nkubeadm no\nlisten 0016\n"


def facts_for(cluster: Cluster, reports: dict[str, str] | None = None, **machines: dict[str, Any]) -> dict[str, Facts]:
    """Good hosts, except: `reports` by host, and fields of the system by host with `_` for `-`.

    A clock is moved so that GOOD's is the present.
    """
    found = {}
    shift = time.time() - GOOD.clock
    for host in cluster.all_hosts:
        own = {"hostname": host.name, "machine_id": f"id-{host.name}", "addresses": (host.node_address,)}
        system = replace(GOOD, **(own | machines.get(host.name.replace("-", "_"), {})))
        system = replace(system, clock=system.clock + shift)
        (command,) = [p for p in probes(cluster, host) if isinstance(p, Command)]
        found[host.name] = Facts({System(): system, command: CommandFact(0, (reports or {}).get(host.name, BARE))})
    return found


def api_facts(cluster: Cluster) -> Facts:
    """The API of a cluster that was made from this file."""
    return Facts(
        {CLUSTER_CONFIGURATION: {"data": {"ClusterConfiguration": json.dumps(cluster_configuration(cluster))}}}
    )


def briefs(found: tuple[PreflightFinding, ...]) -> list[tuple[str, str, str]]:
    return [(f.host, f.severity, f.brief) for f in found]


def test_good_hosts_have_no_finding(cluster: Cluster) -> None:
    assert judge(cluster, facts_for(cluster)) == ()


@pytest.mark.parametrize(
    ("host", "fields", "severity", "word"),
    [
        ("worker-1", {"os_id": "fedora", "os_version": "40"}, "refuse", "fedora 40 is not supported"),
        ("worker-1", {"os_version": "11"}, "refuse", "debian 11 is not supported"),
        ("worker-1", {"arch": "riscv64"}, "refuse", "riscv64"),
        ("master-1", {"cpus": 1}, "refuse", "1 CPU, a master needs 2"),
        ("master-1", {"memory": GIB}, "refuse", "1024 MiB of memory, a master needs 1700"),
        ("worker-1", {"addresses": ("192.0.2.7",)}, "refuse", "10.0.0.21 is not an address of this machine"),
        ("worker-1", {"clock": 1008.0}, "warn", "its clock is 8 s ahead of the others"),
        ("worker-1", {"clock": 940.0}, "refuse", "its clock is 60 s behind the others"),
        ("worker-2", {"machine_id": "id-worker-1"}, "refuse", "the same machine-id as worker-1"),
        ("worker-2", {"hostname": "worker-1"}, "warn", "the same hostname as worker-1"),
        ("worker-1", {"cgroup_version": 1}, "note", "cgroup v1 is in use"),
    ],
)
def test_an_unsuitable_machine_is_a_finding(
    cluster: Cluster, host: str, fields: dict[str, Any], severity: str, word: str
) -> None:
    found = judge(cluster, facts_for(cluster, **{host.replace("-", "_"): fields}))
    assert [(f.host, f.severity) for f in found] == [(host, severity)]
    assert word in found[0].brief


@pytest.mark.parametrize(
    ("version", "kubelet", "severity", "ignored"),
    [
        ("1.34.0", {}, "note", ()),
        ("1.35.0", {}, "refuse", ()),
        ("1.34.0", {"failCgroupV1": False}, "note", ()),
        ("1.35.0", {"failCgroupV1": False}, "warn", ("SystemVerification",)),
    ],
)
def test_cgroup_v1_is_refused_by_newer_releases_unless_the_file_allows_it(
    make: Callable[..., Cluster], version: str, kubelet: dict[str, Any], severity: str, ignored: tuple[str, ...]
) -> None:
    cluster = make(versions={"kubernetes": version}, kubelet={"config": kubelet})
    facts = facts_for(cluster, worker_1={"cgroup_version": 1}, lb_1={"cgroup_version": 1})
    (found,) = judge(cluster, facts)
    assert found.severity == severity
    assert judge_releases([cluster], [], facts) == (() if severity == "note" else (found,)), "before an upgrade"
    assert ignored_preflight_errors(cluster) == ignored


@pytest.mark.parametrize(
    ("versions", "settings", "text"),
    [
        (
            ("1.35.12", "1.36.8", "1.37.3"),
            {"kubeadm": {"feature_gates": {"ControlPlaneKubeletLocalMode": True}}},
            "kubeadm 1.36 has no feature gate `ControlPlaneKubeletLocalMode`",
        ),
        (
            ("1.34.5", "1.35.12", "1.36.8"),
            {"kubelet": {"extra_args": {"pod-infra-container-image": "registry.k8s.io/pause:3.10"}}},
            "kubelet of Kubernetes 1.35 has no flag `pod-infra-container-image`, and does not start with it",
        ),
        (
            ("1.32.13", "1.33.13", "1.34.5"),
            {"kubelet": {"config": {"featureGates": {"AppArmor": True}}}},
            "Kubernetes 1.33 has no feature gate `AppArmor`, and does not start with it",
        ),
    ],
    ids=["gate of kubeadm", "flag", "gate of Kubernetes"],
)
def test_a_setting_that_the_next_release_does_not_know_is_found_before_the_upgrade(
    make: Callable[..., Cluster], versions: tuple[str, ...], settings: dict[str, Any], text: str
) -> None:
    before, after, later = (make(versions={"kubernetes": version}, **settings) for version in versions)
    assert judge_releases([before], [], {}) == ()
    for path, others, severity in (([before, after, later], [], "refuse"), ([before], [after, later], "warn")):
        (found,) = [one for one in judge_releases(path, others, {}) if "kube-proxy" not in one.brief]
        assert (found.severity, found.brief) == (severity, f"cluster.yaml: {text}")


@pytest.mark.parametrize(
    ("versions", "mode", "words"),
    [
        ({"kubernetes": "1.36.8"}, "", []),
        ({"kubernetes": "1.37.3"}, "", ["from iptables to nftables in Kubernetes 1.40"]),
        ({"kubernetes": "1.37.3"}, "iptables", []),
        ({"kubernetes": "1.34.5"}, "ipvs", []),
        ({"kubernetes": "1.35.12"}, "ipvs", ["ipvs is deprecated"]),
        ({"kubernetes": "1.37.3", "containerd": "1.7.36"}, "nftables", ["last release that runs with containerd 1.7"]),
    ],
)
def test_what_a_release_deprecates_is_a_warning_before_the_upgrade(
    make: Callable[..., Cluster], versions: dict[str, str], mode: str, words: list[str]
) -> None:
    found = judge_releases([make(versions=versions, kubeadm={"kube_proxy": {"mode": mode}})], [], {})
    assert [one.severity for one in found] == ["warn"] * len(words)
    assert all(word in one.brief for word, one in zip(words, found, strict=True))


def test_each_gate_of_one_flag_is_found(make: Callable[..., Cluster]) -> None:
    flags = {"api_server_args": {"feature-gates": "AppArmor=true,SidecarContainers=false"}}
    path = [make(versions={"kubernetes": version}, kubeadm=flags) for version in ("1.33.13", "1.34.5")]
    assert [one.brief.split("`")[1] for one in judge_releases(path, [], {})] == ["AppArmor", "SidecarContainers"]


NODE = "images 900000 /\nfiles 900000 /\n"
GONE = "api 1.32 flow.io/v1beta3 flowschemas flow.io/v1 FlowSchema\n"


@pytest.mark.parametrize(
    ("said", "severity", "found"),
    [
        (NODE, "refuse", []),
        ("images 800000 /\nfiles 800000 /\n", "refuse", ["781 MiB free on /, the upgrade needs 860"]),
        ("images 100000 /var\nfiles 900000 /\n", "refuse", ["97 MiB free on /var, the upgrade needs 700"]),
        (GONE, "warn", ["clients use flow.io/v1beta3 flowschemas, which Kubernetes 1.32 removes"]),
        (GONE.replace("1.32", "1.33"), "warn", []),
    ],
    ids=["room", "one disk for both", "a disk for images", "a removed API", "one that goes later"],
)
def test_disks_and_clients_are_judged_before_an_upgrade(
    make: Callable[..., Cluster], said: str, severity: str, found: list[str]
) -> None:
    cluster = make(versions={"kubernetes": "1.32.13"})
    answer = {host.name: Facts({release_probe(cluster, host): CommandFact(0, said)}) for host in cluster.hosts.masters}
    findings = judge_releases([cluster], [], answer)
    assert list(dict.fromkeys(f.brief for f in findings)) == found
    assert {f.severity for f in findings} <= {severity}


def test_without_the_api_no_node_gets_another_version(cluster: Cluster) -> None:
    """Only the API tells that the platform has an older version than the file, and keeps it."""
    ours = "prepared yes\nkubeadm yes\n"
    facts = facts_for(cluster, {"worker-1": ours, "worker-2": ours})
    for name, version in {"worker-1": "1.30.9-1.1", "worker-2": f"{cluster.versions.kubernetes}-1.1"}.items():
        facts[name] = Facts({**facts[name], Package("kubelet"): PackageFact(version, held=True)})
    (found,) = judge(cluster, facts)
    assert (found.host, found.severity) == ("worker-1", "refuse")
    assert "kubelet 1.30.9-1.1 is installed" in found.brief
    assert judge(cluster, {**facts, API: api_facts(cluster)}) == ()


@pytest.mark.parametrize(
    ("host", "line", "severity", "word"),
    [
        ("master-1", "listen 192B", "refuse", "port 6443 is in use"),
        ("lb-1", "listen 0050", "refuse", "port 80 is in use"),
        ("master-2", "tcp 10.0.0.11 2379 timeout", "warn", "cannot connect to master-1 port 2379: no response"),
        (
            "master-2",
            "tcp 10.0.0.11 2379 blocked",
            "warn",
            "cannot connect to master-1 port 2379: rejected, or no route",
        ),
        ("master-2", "tcp 10.0.0.11 2379 unknown", "note", "not known whether"),
        ("master-2", "udp 10.0.0.11 8472 timeout", "warn", "cannot send to master-1 port 8472/udp: no response"),
        (
            "master-2",
            "udp 10.0.0.11 8472 blocked",
            "warn",
            "cannot send to master-1 port 8472/udp: rejected, or no route",
        ),
        ("master-2", "udp 10.0.0.11 8472 unknown", "note", "not known whether"),
        ("worker-1", "outbound registry.k8s.io 443 unresolved", "refuse", "registry.k8s.io port 443"),
        (
            "worker-1",
            "dropin /etc/containerd/conf.d/nvidia.toml",
            "refuse",
            "nvidia.toml has a CRI section for containerd",
        ),
        ("worker-1", "mac 52:54:00:00:00:01", None, ""),
    ],
)
def test_the_report_of_a_bare_host_is_checked(
    cluster: Cluster, host: str, line: str, severity: str | None, word: str
) -> None:
    found = judge(cluster, facts_for(cluster, {host: f"{BARE}{line}\n"}))
    assert [f.severity for f in found] == ([severity] if severity else [])
    assert all(word in f.brief for f in found)


@pytest.mark.parametrize("outcome", ["open", "refused"])
def test_a_connection_that_the_other_host_refuses_is_not_blocked(cluster: Cluster, outcome: str) -> None:
    assert judge(cluster, facts_for(cluster, {"master-2": f"{BARE}tcp 10.0.0.11 2379 {outcome}\n"})) == ()


def test_port_unreachable_proves_that_datagrams_arrive(cluster: Cluster) -> None:
    assert judge(cluster, facts_for(cluster, {"master-2": f"{BARE}udp 10.0.0.11 8472 refused\n"})) == ()


def test_no_response_of_a_host_where_flannel_runs_is_one_note(cluster: Cluster) -> None:
    ours = dict.fromkeys(("master-1", "master-2"), "prepared yes\nkubeadm yes\n")
    new = f"{BARE}udp 10.0.0.11 8472 timeout\nudp 10.0.0.12 8472 timeout\n"
    (found,) = judge(cluster, facts_for(cluster, {**ours, "worker-1": new}))
    assert found.severity == "note"
    assert "master-1 port 8472/udp, master-2 port 8472/udp" in found.brief


def test_datagrams_are_tried_between_nodes_with_flannel(make: Callable[..., Cluster]) -> None:
    cluster = make()
    asked = udp_targets(cluster, cluster.host_named("worker-1"))
    assert set(asked) == {(n.node_address, 8472) for n in cluster.nodes if n.name != "worker-1"}
    assert udp_targets(cluster, cluster.host_named("lb-1")) == ()
    bare = make(network={"cni": "none"})
    assert udp_targets(bare, bare.host_named("worker-1")) == ()


def test_our_own_ports_may_be_in_use_on_a_prepared_host(cluster: Cluster) -> None:
    assert judge(cluster, facts_for(cluster, {"master-1": "prepared yes\nkubeadm yes\nlisten 192B\n"})) == ()


def test_two_network_cards_with_one_address_are_refused(cluster: Cluster) -> None:
    same = f"{BARE}mac 52:54:00:00:00:01\n"
    (found,) = judge(cluster, facts_for(cluster, {"worker-1": same, "worker-3": same}))
    assert (found.host, found.severity) == ("worker-3", "refuse")
    assert "worker-1" in found.brief


@pytest.mark.parametrize(
    ("host", "address", "refused"), [("master-2", "10.0.0.12", False), ("master-2", "10.0.0.9", True)]
)
def test_a_master_keeps_the_address_with_which_it_joined(
    cluster: Cluster, host: str, address: str, refused: bool
) -> None:
    found = judge(cluster, facts_for(cluster, {host: f"prepared yes\nkubeadm yes\nadvertised {address}\n"}))
    brief = f"this master joined as {address}, and cluster.yaml gives it 10.0.0.12"
    assert briefs(found) == ([(host, "refuse", brief)] if refused else [])
    assert all("masters replace master-2 --allow-reset" in f.remedy for f in found)


def test_only_a_restore_continues_after_an_interrupted_one(cluster: Cluster) -> None:
    facts = facts_for(cluster, {"master-2": "prepared yes\nkubeadm yes\nstopped-by-restore yes\n"})
    assert briefs(judge(cluster, facts)) == [("master-2", "refuse", "a move or a restore was interrupted")]
    assert not judge(cluster, facts, restores=True)


@pytest.mark.parametrize(("source", "severities"), [("10.0.0.12", []), ("10.0.0.9", ["warn"])])
def test_a_master_connects_from_its_own_address(cluster: Cluster, source: str, severities: list[str]) -> None:
    found = judge(cluster, facts_for(cluster, {"master-2": f"prepared yes\nsource {source}\n"}))
    assert [one.severity for one in found] == severities


def adopted(cluster: Cluster) -> Cluster:
    return cluster.with_hosts(masters=tuple(m.model_copy(update={"adopted": True}) for m in cluster.hosts.masters))


def test_a_foreign_cluster_is_taken_over_only_with_adopt(cluster: Cluster) -> None:
    foreign = {"master-1": "prepared no\nkubeadm yes\ndropin /etc/containerd/conf.d/a.toml\nlisten 192B\n"}
    ours = adopted(cluster)
    facts = facts_for(ours, foreign)
    (found,) = judge(ours, facts)
    assert found.severity == "refuse"
    assert "plan --adopt" in found.remedy
    assert judge(ours, {**facts, API: api_facts(cluster)}, adopt=True) == ()


def test_the_settings_of_a_foreign_node_are_replaced_only_where_that_is_said(cluster: Cluster) -> None:
    facts = facts_for(cluster, {"master-1": "prepared no\nkubeadm yes\n"}) | {API: api_facts(cluster)}
    (found,) = judge(cluster, facts, adopt=True)
    assert (found.host, found.severity) == ("master-1", "refuse")
    assert "adopted: true" in found.remedy
    assert judge(cluster, facts, adopt=True, replace=["master-1"]) == ()


@pytest.mark.parametrize("api", [Facts(), Facts({CLUSTER_CONFIGURATION: ABSENT})])
def test_a_cluster_that_cannot_be_compared_with_the_file_is_not_taken_over(cluster: Cluster, api: Facts) -> None:
    cluster = adopted(cluster)
    facts = facts_for(cluster, {"master-1": "prepared no\nkubeadm yes\n"})
    (found,) = judge(cluster, {**facts, API: api}, adopt=True)
    assert found.severity == "refuse"
    assert "master-1 cannot be compared" in found.brief
    assert found.cause
    assert "kubeadm-config" in found.remedy
    ours = facts_for(cluster, {"master-1": "prepared yes\nkubeadm yes\n"})
    assert judge(cluster, {**ours, API: api}, adopt=True) == (), "a prepared host is checked as usual"


def test_a_cluster_that_does_not_agree_with_the_file_is_not_taken_over(
    cluster: Cluster, make: Callable[..., Cluster]
) -> None:
    cluster = adopted(cluster)
    facts = facts_for(cluster, {"master-1": "prepared no\nkubeadm yes\n"})
    other = api_facts(make(network={"pod_cidr": "10.200.0.0/16"}))
    (found,) = judge(cluster, {**facts, API: other}, adopt=True)
    assert found.severity == "refuse"
    assert "podSubnet" in found.brief


def test_a_host_that_did_not_respond_has_no_finding(cluster: Cluster) -> None:
    facts = facts_for(cluster)
    del facts["worker-1"]
    assert judge(cluster, facts) == ()


def test_a_file_of_the_control_plane_must_exist_on_masters(make: Callable[..., Cluster]) -> None:
    volumes = [{"path": "/etc/kubernetes/audit.yaml"}, {"path": "/srv/audit", "writable": True}]
    cluster = make(kubeadm={"extra_volumes": volumes})
    facts = facts_for(cluster, {"master-2": "prepared yes\nkubeadm yes\n"})
    for host in cluster.all_hosts:
        stats = {probe: ABSENT for probe in probes(cluster, host) if isinstance(probe, Stat)}
        facts[host.name] = facts[host.name].merged(stats)
    missing = "/etc/kubernetes/audit.yaml does not exist"
    assert briefs(judge(cluster, facts)) == [(f"master-{n}", "refuse", missing) for n in (1, 2, 3)]


def test_a_disk_that_the_platform_would_soon_fill_gets_a_warning(cluster):
    def judged(gib):
        space = f"disk-device 1\ndisk-space /dev/sda {(gib + 2) * 2**20} {gib * 2**20} 9 9 /\n"
        paths = (one.path for one in data_paths(cluster, cluster.host_named("worker-1")))
        report = "prepared no\nkubeadm no\n" + "".join(f"disk-path {path}\n{space}" for path in paths)
        return [one.severity for one in judge(cluster, facts_for(cluster, {"worker-1": report}))]

    assert (judged(3), judged(8), judged(40)) == (["refuse"], ["warn"], [])


def test_reserved_memory_does_not_count_for_pods(make):
    cluster = make(kubelet={"config": {"systemReserved": {"memory": "256Mi"}, "kubeReserved": {"memory": "0.5Gi"}}})
    found = judge(cluster, facts_for(cluster, master_1={"memory": 2 * GIB}, worker_1={"memory": 2 * GIB}))
    assert briefs(found) == [
        ("master-1", "warn", "2048 MiB of memory, of which 768 are reserved: the pods of a master need 1700")
    ]


def test_a_node_without_a_name_server_gets_a_warning(cluster):
    report = "prepared no\nkubeadm no\nno-name-server /etc/resolv.conf\n"
    found = judge(cluster, facts_for(cluster, dict.fromkeys(("worker-1", cluster.hosts.lb[0].name), report)))
    assert briefs(found) == [("worker-1", "warn", "/etc/resolv.conf has no name server that pods can reach")]


def test_the_worst_comes_first(cluster: Cluster) -> None:
    found = judge(cluster, facts_for(cluster, worker_1={"cgroup_version": 1}, worker_2={"cpus": 0}))
    assert [f.severity for f in found] == ["refuse", "note"]


def test_each_connection_leads_to_another_host_and_is_tried_once(cluster: Cluster) -> None:
    for host in cluster.all_hosts:
        ways = tcp_targets(cluster, host)
        assert len(set(ways)) == len(ways)
        assert host.node_address not in {address for address, _ in ways}
    assert ("10.0.0.12", 2380) in tcp_targets(cluster, cluster.host_named("master-1"))
    assert ("10.0.0.12", 2380) not in tcp_targets(cluster, cluster.host_named("worker-1"))
    assert ("10.0.0.21", 32624) in tcp_targets(cluster, cluster.host_named("lb-1"))


def ports_called(cluster: Cluster, host: str, address: str) -> set[int]:
    return {port for to, port in tcp_targets(cluster, cluster.host_named(host)) if to == address}


def test_a_worker_tries_the_connections_of_speakers_metrics_server_and_prometheus(cluster: Cluster) -> None:
    """Memberlist among all nodes, and ports of metrics from workers, where the pods run."""
    everywhere = {7946, 10250, 9100, 10249, 7472}
    assert ports_called(cluster, "worker-1", "10.0.0.22") == everywhere
    assert ports_called(cluster, "worker-1", "10.0.0.11") == everywhere | {2381, 10257, 10259}
    assert ports_called(cluster, "worker-1", "10.0.0.1") == {6443, 9100, 8404}
    assert ports_called(cluster, "master-1", "10.0.0.21") == {7946, 10250}


@pytest.mark.parametrize(
    ("parts", "worker", "master"),
    [
        ({"monitoring": {"enabled": False}}, {7946, 10250}, {7946, 10250}),
        ({"metrics": {"enabled": False}, "monitoring": {"enabled": False}}, {7946}, {7946}),
        ({"metallb": {"enabled": False}, "monitoring": {"enabled": False}}, {10250}, {10250}),
        (
            {"security": {"expose_metrics": False}},
            {7946, 10250, 9100, 7472},
            {7946, 10250, 9100, 7472},
        ),
    ],
)
def test_connections_of_disabled_components_are_not_tried(
    make: Callable[..., Cluster], parts: dict[str, Any], worker: set[int], master: set[int]
) -> None:
    cluster = make(**parts)
    assert ports_called(cluster, "worker-1", "10.0.0.22") == worker
    assert ports_called(cluster, "worker-1", "10.0.0.11") == master


def test_the_number_of_connections_is_bounded(make: Callable[..., Cluster]) -> None:
    hosts = {
        "lb": [{"name": "lb-1", "address": "10.0.0.1"}],
        "masters": [{"name": f"m{n}", "address": f"10.0.1.{n}"} for n in range(1, 4)],
        "workers": [{"name": f"w{n}", "address": f"10.0.2.{n}"} for n in range(1, 201)],
    }
    cluster = make(hosts=hosts)
    assert all(len(tcp_targets(cluster, host)) < 120 for host in cluster.all_hosts)


def test_the_ports_of_one_unreachable_host_are_one_finding(cluster: Cluster) -> None:
    said = f"{BARE}tcp 10.0.0.11 2379 timeout\ntcp 10.0.0.11 2380 timeout\ntcp 10.0.0.12 2380 timeout\n"
    found = judge(cluster, facts_for(cluster, {"master-3": said}))
    assert briefs(found) == [
        ("master-3", "warn", "cannot connect to master-1 ports 2379, 2380: no response"),
        ("master-3", "warn", "cannot connect to master-2 port 2380: no response"),
    ]


def test_a_new_host_is_not_warned_of_our_own_firewall(make: Callable[..., Cluster]) -> None:
    """`up` adds a new host to its rules at the end of the run; the API is open to all."""
    cluster = make(security={"firewall": True})
    ours = dict.fromkeys(("master-1", "worker-2"), "prepared yes\nkubeadm yes\n")
    new = f"{BARE}tcp 10.0.0.11 10250 timeout\ntcp 10.0.0.22 7946 timeout\ntcp 10.0.0.12 7946 timeout\n"
    found = judge(cluster, facts_for(cluster, {**ours, "worker-1": new}))
    assert briefs(found) == [
        ("worker-1", "warn", "cannot connect to master-2 port 7946: no response"),
        ("worker-1", "note", "not known whether it can reach master-1 port 10250, worker-2 port 7946"),
    ]
    (closed,) = judge(cluster, facts_for(cluster, {**ours, "worker-1": f"{BARE}tcp 10.0.0.11 6443 timeout\n"}))
    assert closed.severity == "warn"


def test_needed_ports_depend_on_the_role(cluster: Cluster) -> None:
    assert 6443 in needed_ports(cluster, "master")
    assert 8404 in needed_ports(cluster, "lb")
    assert 2379 not in needed_ports(cluster, "worker")


def test_the_script_reports_on_this_machine(cluster: Cluster) -> None:
    (command,) = [p for p in probes(cluster, cluster.host_named("worker-1")) if isinstance(p, Command)]
    script = command.script.replace("10.0.0.1 6443", "127.0.0.1 1")
    silent = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    silent.bind(("127.0.0.1", 0))
    script = script.replace("try_udp 10.0.0.11 8472", "try_udp 127.0.0.1 1")
    script = script.replace("try_udp 10.0.0.12 8472", f"try_udp 127.0.0.1 {silent.getsockname()[1]}")
    skipped = ("try_tcp outbound", "try_udp 10.")
    script = "\n".join(line for line in script.splitlines() if not line.startswith(skipped))
    done = subprocess.run(["sh", "-s"], input=script, capture_output=True, text=True, check=True, timeout=20)
    words = {line.split()[0] for line in done.stdout.splitlines()}
    assert {"prepared", "kubeadm", "disk-space"} <= words
    assert "tcp 127.0.0.1 1 refused" in done.stdout
    assert "udp 127.0.0.1 1 refused" in done.stdout
    assert f"udp 127.0.0.1 {silent.getsockname()[1]} timeout" in done.stdout
    silent.close()


def test_a_haproxy_of_somebody_else_is_replaced_only_where_that_is_said(cluster: Cluster) -> None:
    facts = facts_for(cluster, {"lb-1": f"{BARE}listen 192B\n"})
    (found,) = judge(cluster, facts, adopt=True)
    assert found.severity == "refuse"
    assert "--replace lb-1" in found.remedy
    assert [f.severity for f in judge(cluster, facts, replace=["lb-1"])] == ["warn"]
