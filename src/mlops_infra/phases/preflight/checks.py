"""Checks of hosts before anything is changed. Their queries are sent together with those of the plan."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from shlex import quote
from typing import Any

from mlops_infra.core import ABSENT, API, Command, Facts, Package, PackageFact, Probe, Stat, System, SystemFact
from mlops_infra.engine.failed_reads import failed_reads
from mlops_infra.engine.manifest import read_manifest
from mlops_infra.kube.objects import quantity
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import RunsOnHosts, host_needs
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.host.declared import DECLARED
from mlops_infra.phases.host.distribution import ARCHITECTURES, SUPPORTED, is_supported
from mlops_infra.phases.kubeadm.config import RESOLVED, accepts_cgroup_v1
from mlops_infra.phases.kubeadm.drift import drift, read_configuration
from mlops_infra.phases.kubeadm.encryption import encryption_findings
from mlops_infra.phases.kubeadm.manifests import MANIFESTS, manifest_of
from mlops_infra.phases.kubeadm.releases import NO_CGROUP_V1, minor_of
from mlops_infra.phases.kubeadm.undeclared import judge_undeclared
from mlops_infra.phases.preflight.clocks import clock_findings
from mlops_infra.phases.preflight.connectivity import tcp_findings, udp_findings
from mlops_infra.phases.preflight.data_paths import data_paths
from mlops_infra.phases.preflight.disks import room_findings
from mlops_infra.phases.preflight.finding import PreflightFinding, Severity
from mlops_infra.phases.preflight.host_firewall import firewall_findings
from mlops_infra.phases.preflight.networks import network_findings
from mlops_infra.phases.preflight.ports import needed_ports, tcp_targets, udp_targets
from mlops_infra.phases.preflight.report import HostReport, parse_report
from mlops_infra.phases.preflight.repositories import APT_POLICY
from mlops_infra.phases.preflight.sources import download_servers
from mlops_infra.phases.preflight.used_hosts import used_findings, used_script
from mlops_infra.render import render

__all__ = ["NEEDS", "PreflightFinding", "host_reports", "judge", "judge_cgroup", "probes"]

_MIB = 1024 * 1024
NEEDS: Mapping[str, tuple[int, int, int]] = {
    # CPUs, memory in MiB (kubeadm requires 2 and 1700 for a control plane), free disk in MiB below /var/lib.
    "lb": (1, 256, 512),
    "master": (2, 1700, 4096),
    "worker": (1, 1000, 4096),
}


def probes(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    """The queries to one host. On a host in service the script only checks a few files."""
    on_master = MANIFESTS | {DECLARED} if cluster.role(host.name) == "master" else ()
    of_addons = (probe for one in host_needs(cluster, host) for probe in one.probes)
    return frozenset({System(), APT_POLICY, _command(cluster, host), *_mounted(cluster, host), *on_master, *of_addons})


def judge(
    cluster: Cluster,
    facts: Mapping[str, Facts],
    *,
    adopt: bool = False,
    replace: Collection[str] = (),
    restores: bool = False,
) -> tuple[PreflightFinding, ...]:
    """Findings, the worst first. `facts`: of the hosts that responded, and at `API` of the Kubernetes API.

    With `adopt` a cluster that mlops-infra did not build is accepted, if its configuration can be read and compared.
    `replace`: names of hosts whose settings may be replaced although somebody else made them.
    """
    found: list[PreflightFinding] = []
    reports = host_reports(cluster, facts)
    systems = {n: s for n, f in facts.items() if (s := f.value(System())) is not None}
    cards: dict[str, str] = {}
    api = facts.get(API, Facts())
    is_new_platform = not restores and all(report.is_new for report in reports.values())
    has_configuration = read_configuration(api) is not None
    for host in cluster.all_hosts:
        if host.name in systems:
            found += _machine(cluster, host, systems[host.name])
            for addon in having(RunsOnHosts, cluster):
                found += addon.preflight(cluster, host, facts[host.name])
        if report := reports.get(host.name):
            cards[host.name] = report.mac
            found += _source(host, report)
            found += network_findings(cluster, host, report, is_new_platform=is_new_platform)
            found += _state(cluster, host, report, adopt=adopt, is_replaced=host.name in replace)
            if report.is_stopped_by_restore and not restores:
                found.append(_interrupted_restore(host))
            found += used_findings(cluster, host, report, facts[host.name])
            if report.kubeadm and not has_configuration:
                found += _kubelet(cluster, host, facts[host.name].value(Package("kubelet")))
            found += _missing_files(cluster, host, facts)
        elif host.name in facts:
            found += _unreported(cluster, host, facts[host.name])
    found += firewall_findings(cluster, reports)
    found += tcp_findings(cluster, reports)
    found += udp_findings(cluster, reports)
    found += clock_findings(systems)
    found += _clones(systems, cards)
    found += drift(cluster, api)
    found += encryption_findings(cluster, facts, api)
    found += judge_undeclared(cluster, facts, api)
    foreign = [name for name, report in reports.items() if _is_foreign(report)]
    if adopt and foreign and not has_configuration:
        found.append(_incomparable(foreign))
    order = {"refuse": 0, "warn": 1, "note": 2}
    return tuple(sorted(found, key=lambda f: order[f.severity]))


def host_reports(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, HostReport]:
    """Returns the reports of the hosts that have answered preflight's script."""
    reports = {}
    for host in cluster.all_hosts:
        if host.name in facts and (answer := facts[host.name].value(_command(cluster, host))) is not None:
            reports[host.name] = parse_report(answer.stdout)
    return reports


def _command(cluster: Cluster, host: Host) -> Command:
    masters = cluster.hosts.masters
    text = render(
        "hosts/preflight.sh.j2",
        address=host.node_address,
        peers=[one.node_address for one in masters if one != host and host in masters][:1],
        tcp=tcp_targets(cluster, host),
        # An adopted node gets packages and images from where it got them until now.
        outbound=() if host.adopted else download_servers(cluster, host),
        udp=udp_targets(cluster, host),
        resolved=RESOLVED,
        disks=[one.path for one in data_paths(cluster, host)],
        has_volumes=cluster.ml.has_own_stores and cluster.runs_pods(host),
    )
    return Command("preflight", used_script(cluster, host) + text, timeout=35)


def _interrupted_restore(host: Host) -> PreflightFinding:
    return PreflightFinding(
        host.name,
        "refuse",
        "a move or a restore was interrupted",
        "it has stopped the control plane of this master",
        "run the same `mlops-infra backup restore` again. After a move: mlops-infra backup restore --roll-back",
        ends_with_reset=True,
    )


def _unreported(cluster: Cluster, host: Host, facts: Facts) -> Iterator[PreflightFinding]:
    """A host that may be somebody else's is not changed unchecked. One of ours may need `up` to repair it."""
    for reason in failed_reads(facts, [_command(cluster, host)]).values():
        is_ours = read_manifest(facts) is not None
        remedy = f"run again, or look for what hangs: mlops-infra doctor --limit {host.name}"
        yield PreflightFinding(
            host.name, "warn" if is_ours else "refuse", "preflight's checks did not end", reason, remedy
        )


def _mounted(cluster: Cluster, host: Host) -> tuple[Stat, ...]:
    volumes = cluster.kubeadm.extra_volumes if cluster.role(host.name) == "master" else ()
    return tuple(Stat(volume.path) for volume in volumes if not volume.writable)


def _missing_files(cluster: Cluster, host: Host, facts: Mapping[str, Facts]) -> Iterator[PreflightFinding]:
    """A master that joins gets them from one that runs."""
    running = [name for name, known in facts.items() if manifest_of(known, "kube-apiserver")]
    for probe in _mounted(cluster, host):
        source = next((name for name in running if facts[name].value(probe)), "")
        if facts[host.name].answer(probe) is ABSENT and (host.name in running or not source):
            pack = f"sudo tar -C / -chf - {quote(probe.path)}"
            yield PreflightFinding(
                host.name,
                "refuse",
                f"{probe.path} does not exist",
                "`kubeadm.extra_volumes` in cluster.yaml names it, and the control plane would start without it",
                f"copy it: ssh {source} {pack} | ssh {host.name} sudo tar -C / -xpf -"
                if source
                else "create it on every master",
            )


def _machine(cluster: Cluster, host: Host, system: SystemFact) -> Iterator[PreflightFinding]:
    role = cluster.role(host.name)
    if not is_supported(system.os_id, system.os_version):
        known = ", ".join(f"{name.capitalize()} {version}" for name, version, _ in SUPPORTED)
        yield PreflightFinding(
            host.name,
            "refuse",
            f"{system.os_id or 'an unknown system'} {system.os_version} is not supported".replace("  ", " "),
            "package names and services are known for the supported releases only",
            f"install one of {known}",
        )
    if system.arch not in ARCHITECTURES:
        yield PreflightFinding(
            host.name, "refuse", f"the architecture {system.arch} is not supported", "", "use amd64 or arm64"
        )
    cpus, memory, _ = NEEDS[role]
    if system.cpus < cpus:
        yield PreflightFinding(
            host.name, "refuse", f"{system.cpus} CPU, a {role} needs {cpus}", "", "give the machine more CPUs"
        )
    if system.memory < memory * _MIB:
        has = system.memory // _MIB
        yield PreflightFinding(
            host.name, "refuse", f"{has} MiB of memory, a {role} needs {memory}", "", "give it more memory"
        )
    both = memory + NEEDS["worker"][1]
    if role == "master" and cluster.runs_pods(host) and memory * _MIB <= system.memory < both * _MIB:
        has = system.memory // _MIB
        message = f"{has} MiB of memory: a master that also runs applications should have {both}"
        yield PreflightFinding(host.name, "warn", message, "", "give it more memory")
    reserved = _reserved_memory(cluster)
    if role != "lb" and memory <= (has := system.memory // _MIB) < memory + reserved:
        message = f"{has} MiB of memory, of which {reserved} are reserved: the pods of a {role} need {memory}"
        remedy = "give it more memory, or lower `systemReserved` and `kubeReserved` in `kubelet.config`"
        yield PreflightFinding(host.name, "warn", message, "", remedy)
    yield from judge_cgroup(cluster, host, system)
    if host.node_address not in system.addresses:
        yield PreflightFinding(
            host.name,
            "refuse",
            f"{host.node_address} is not an address of this machine",
            f"it has {', '.join(system.addresses) or 'none'}",
            "correct `address`, or set `internal_address` to an address of the machine",
        )


def _reserved_memory(cluster: Cluster) -> int:
    """The MiB that a kubelet withholds from pods."""
    reservations = (cluster.kubelet.config.get(name) for name in ("systemReserved", "kubeReserved"))
    return int(sum(quantity(one.get("memory")) for one in reservations if isinstance(one, Mapping))) // _MIB


def judge_cgroup(cluster: Cluster, host: Host, system: SystemFact) -> Iterator[PreflightFinding]:
    """Whether the release of Kubernetes in `cluster` runs with the cgroups of this node."""
    if system.cgroup_version != 1 or cluster.role(host.name) == "lb":
        return
    severity: Severity = "note"
    remedy = "boot with systemd.unified_cgroup_hierarchy=1"
    if minor_of(cluster.versions.kubernetes) >= NO_CGROUP_V1:
        severity = "warn"
        if not accepts_cgroup_v1(cluster):
            severity, remedy = "refuse", f"{remedy}, or for now set `kubelet.config: {{failCgroupV1: false}}`"
    yield PreflightFinding(
        host.name,
        severity,
        f"cgroup v1 is in use: Kubernetes 1.{NO_CGROUP_V1} and later refuse it",
        "the kernel was booted with cgroup v1",
        remedy,
    )


def _state(
    cluster: Cluster, host: Host, report: HostReport, *, adopt: bool, is_replaced: bool
) -> Iterator[PreflightFinding]:
    role = cluster.role(host.name)
    if _is_foreign(report) and not adopt:
        yield PreflightFinding(
            host.name,
            "refuse",
            "this host is part of a cluster that mlops-infra did not build",
            "it has files of kubeadm, but no /var/lib/mlops-infra/manifest.json",
            "to take the cluster over: mlops-infra plan --adopt; to delete it: kubeadm reset --force on the host",
        )
    elif _is_foreign(report) and not host.adopted and not is_replaced:
        yield PreflightFinding(
            host.name,
            "refuse",
            "its containerd, kubelet and control plane would get the settings of cluster.yaml",
            "mlops-infra did not build this node, and cluster.yaml does not say that it is adopted",
            f"to keep its settings, add `adopted: true` to the host; to replace them: --adopt --replace {host.name}",
        )
    for path in () if host.adopted else report.dropins:
        yield PreflightFinding(
            host.name,
            "refuse",
            f"{path} has a CRI section for containerd",
            "containerd 1.7 replaces whole sections on import: sandbox image, cgroup driver or mirrors are lost",
            "move its settings to `containerd.config` in cluster.yaml and remove the file",
        )
    if role == "master" and report.advertised not in ("", host.node_address):
        remedy = f"restore {report.advertised}, on the machine and in cluster.yaml"
        if cluster.can_move:
            remedy += "; or move the platform to the new address: mlops-infra masters move"
        elif len(cluster.hosts.masters) > 1:
            remedy += f"; or let it join again: mlops-infra masters replace {host.name} --allow-reset"
        yield PreflightFinding(
            host.name,
            "refuse",
            f"this master joined as {report.advertised}, and cluster.yaml gives it {host.node_address}",
            "etcd and the certificates of a master keep the address with which it joined",
            remedy,
            ends_with_reset=True,
        )
    if report.prepared:
        return
    yield from room_findings(cluster, host, report, NEEDS[role][2])
    if report.empty_resolver and role != "lb" and not host.adopted:
        yield PreflightFinding(
            host.name,
            "warn",
            f"{report.empty_resolver} has no name server that pods can reach",
            "CoreDNS does not start without one, so pods could not look up each other's names",
            "give the host a name server that is no loopback address; without DNS, any address of the site will do",
        )
    if not report.kubeadm:
        for port in sorted(report.listening & needed_ports(cluster, role)):
            look = f"ss -ltnp 'sport = :{port}'"
            yield PreflightFinding(
                host.name,
                "warn" if is_replaced and role == "lb" else "refuse",
                f"port {port} is in use",
                "another program listens on it",
                f"{look}; if it is a HAProxy whose configuration may be replaced: --replace {host.name}"
                if role == "lb" and not is_replaced
                else look,
            )


def _source(host: Host, report: HostReport) -> Iterator[PreflightFinding]:
    """Only a warning: etcd also accepts an address to which a name in the certificate resolves."""
    if report.source not in ("", host.node_address):
        yield PreflightFinding(
            host.name,
            "warn",
            f"its connections to other masters come from {report.source}, not from {host.node_address}",
            "etcd rejects peers whose source address is not in their certificate, so the join can fail",
            f"set `internal_address: {report.source}` for this host, or give its route the source {host.node_address}",
        )


def _kubelet(cluster: Cluster, host: Host, installed: PackageFact | None) -> Iterator[PreflightFinding]:
    """The API names the version that the nodes keep. Without it, `up` would install that of cluster.yaml."""
    declared = cluster.versions.kubernetes
    if installed is not None and not installed.version.startswith(f"{declared}-"):
        yield PreflightFinding(
            host.name,
            "refuse",
            f"kubelet {installed.version} is installed, cluster.yaml names {declared}, and the API does not respond",
            "only an upgrade may change the version, and it needs the API",
            "mlops-infra doctor   tells why the API does not respond; with --limit, include a master",
        )


def _is_foreign(report: HostReport) -> bool:
    return report.kubeadm and not report.prepared


def _incomparable(foreign: list[str]) -> PreflightFinding:
    """A cluster is taken over only if its endpoint, networks and versions are those of the file."""
    return PreflightFinding(
        "",
        "refuse",
        f"the cluster of {', '.join(foreign)} cannot be compared with cluster.yaml, so it is not taken over",
        "ConfigMap kube-system/kubeadm-config could not be read from any API server",
        "on a master: kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system get configmap kubeadm-config; "
        "with --limit, include a master; if the cluster does not exist any more: kubeadm reset --force on the hosts",
    )


def _clones(systems: Mapping[str, SystemFact], cards: Mapping[str, str]) -> Iterator[PreflightFinding]:
    def shared(
        what: str, values: Mapping[str, tuple[str, ...]], severity: Severity, remedy: str
    ) -> Iterator[PreflightFinding]:
        owners: dict[str, list[str]] = {}
        for name, several in values.items():
            for value in dict.fromkeys(several):
                owners.setdefault(value, []).append(name)
        for value, names in owners.items():
            if len(names) > 1:
                brief = f"the same {what} as {', '.join(names[:-1])}: {value}"
                yield PreflightFinding(names[-1], severity, brief, "one machine is a clone of the other", remedy)

    yield from shared(
        "hostname", {n: (s.hostname,) for n, s in systems.items()}, "warn", "hostnamectl set-hostname NAME"
    )
    ids = {n: (s.machine_id,) for n, s in systems.items() if s.machine_id}
    remedy = "rm /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup; reboot"
    yield from shared("machine-id", ids, "refuse", remedy)
    macs = {n: (mac,) for n, mac in cards.items() if mac}
    yield from shared("MAC address", macs, "refuse", "give the virtual machine another MAC address")
