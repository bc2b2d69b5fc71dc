"""Findings about what an earlier use has left on a host: packages, containerd's data, a profile of AppArmor."""

from __future__ import annotations

import re
from collections.abc import Iterator
from shlex import join, quote

from mlops_infra.core import Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import host_needs
from mlops_infra.phases.host.distribution import TIME_SERVICES, base_packages, time_service
from mlops_infra.phases.host.distribution_containerd import distribution_containerd
from mlops_infra.phases.host.node_packages import containerd_packages, kubernetes_packages
from mlops_infra.phases.preflight.docker import docker_findings
from mlops_infra.phases.preflight.finding import PreflightFinding, Severity
from mlops_infra.phases.preflight.report import HostReport
from mlops_infra.render import render

__all__ = ["bind_command", "containerd_root", "used_findings", "used_script"]

_JOINED = ("/etc/kubernetes/kubelet.conf", "/etc/kubernetes/admin.conf")
_RUNTIMES = frozenset({"containerd", "runc"})
"""Docker's containerd.io conflicts with these, and provides them without a version (docker/packaging,
pkg/containerd/deb/control)."""
_CURL_RULES = (
    "/run/mlops-infra/** rw,",
    "/var/lib/mlops-infra/** rw,",
    "/etc/mlops-infra/** r,",
    "/etc/kubernetes/pki/apiserver-kubelet-client.* r,",
)
"""The files that curl uses on hosts. AppArmor 5.0 (profiles/apparmor.d/curl) allows it only those in home and temporary
directories, and includes local/curl."""
_RELATION = re.compile(r"([^\s:(]+)\S*(?: \((\S+) ([^)]*)\))?")


def containerd_root(cluster: Cluster) -> str:
    """The directory of images and containers on nodes."""
    return str(cluster.containerd.config.get("root") or "/var/lib/containerd").rstrip("/")


def bind_command(source: str, target: str) -> str:
    """Mounts a directory at another, now and at each boot. Unlike a link, that also works where `target` exists."""
    both = join((source, target))
    entry = " ".join(path.replace(" ", "\\040") for path in (source, target))
    return f"mkdir -p {both} && mount --bind {both} && printf '%s none bind\\n' {quote(entry)} >>/etc/fstab"


def used_script(cluster: Cluster, host: Host) -> str:
    """The part of preflight's script that `used_findings` and `firewall_findings` need."""
    role, time = cluster.role(host.name), cluster.host.time_sync
    root = "" if role == "lb" or host.adopted else containerd_root(cluster)
    of_addons = [name for one in host_needs(cluster, host) for name in one.packages]
    uses_curl = role == "master" or "curl" in of_addons
    wanted = {
        "haproxy": host in haproxy_hosts(cluster),
        "keepalived": role == "lb" and cluster.lb.vip is not None,
        "nftables": cluster.security.has_firewall,
        "age": role == "master" and cluster.backup.schedule.enabled,
        **dict.fromkeys(of_addons, True),
        "curl": uses_curl,
    }
    names = (*base_packages(role), *cluster.host.extra_packages, *(name for name in wanted if wanted[name]))
    return render(
        "hosts/used.sh.j2",
        address=host.node_address,
        in_service="/var/lib/mlops-infra/manifest.json" if role == "lb" else _JOINED,
        packages=tuple(dict.fromkeys(names)),
        extra_packages=tuple(dict.fromkeys(cluster.host.extra_packages)),
        time_package="" if time == "none" else time_service(time)[0],
        keeps_time=tuple(TIME_SERVICES) if time == "auto" else (),
        root=root,
        directories=(*([root] if root else ()), *(["/var/lib/etcd"] if role == "master" else ())),
        uses_curl=uses_curl,
        has_firewall=cluster.security.has_firewall,
        gets_haproxy=role == "master" and cluster.lb.on_master,
    )


def used_findings(cluster: Cluster, host: Host, report: HostReport, facts: Facts) -> Iterator[PreflightFinding]:
    """A host that is in service gets warnings, except where apt would stop the run in any case."""
    severity: Severity = "warn" if report.prepared and not report.is_new else "refuse"
    yield from _conflicts(cluster, host, report, facts)
    yield from docker_findings(cluster, host, report, facts)
    yield from _removals(cluster, host, report)
    yield from _web_servers(cluster, host, report)
    daemon, _ = time_service("auto", facts)
    if cluster.host.time_sync == "auto" and cluster.host.time_servers and daemon not in ("chrony", "systemd-timesyncd"):
        brief = f"{daemon} keeps its own time servers: `host.time_servers` does not apply"
        yield PreflightFinding(host.name, "warn", brief, remedy="to replace it, set `host.time_sync: chrony`")
    if old := report.containerd_root:
        root = containerd_root(cluster)
        yield PreflightFinding(
            host.name,
            severity,
            f"containerd keeps its data in {old}, and would move to {root}",
            "/etc/containerd/config.toml is replaced by the settings of cluster.yaml",
            f"for all nodes, set `containerd.config: {{root: {old}}}`; for this host only: {bind_command(old, root)}",
        )
    if report.root_with_docker:
        yield _docker_left_behind(host, report.root_with_docker, containerd_root(cluster))
    if report.other_networks:
        yield PreflightFinding(
            host.name,
            "warn",
            f"pods that start here before the pod network get their addresses from {report.other_networks[0]}",
            "containerd uses the first file in /etc/cni/net.d, and other nodes cannot reach such pods",
            "after `up`, delete the pods with addresses outside of `network.pod_cidr`: kubectl get pods -A -o wide",
        )
    for path in report.dangling:
        brief = f"{path} is a link to a directory that does not exist"
        remedy = f"mount its disk, or create the directory: ls -l {quote(path)}"
        yield PreflightFinding(host.name, "refuse", brief, remedy=remedy)
    if report.is_curl_confined:
        rules = " ".join(map(quote, _CURL_RULES))
        yield PreflightFinding(
            host.name,
            severity,
            "AppArmor keeps curl from the files of mlops-infra",
            "the profile /etc/apparmor.d/curl is enforced; curl reads the API, and sends journals and backups",
            f"printf '%s\\n' {rules} >>/etc/apparmor.d/local/curl && apparmor_parser -r /etc/apparmor.d/curl",
        )


def _docker_left_behind(host: Host, old: str, root: str) -> PreflightFinding:
    """The mount at the old place lets Docker work until `up` has written the new root."""
    move = f"mkdir -p {quote(root)} && mv {quote(old)}/* {quote(root)} && {bind_command(root, old)}"
    return PreflightFinding(
        host.name,
        "refuse",
        f"Docker has data in {old}, and containerd would move to {root} without it",
        "Docker shares containerd, which keeps its running containers, and with its image store also their files",
        f"set `containerd.config.root` to {old}; or move the data while no container or pod runs on this host: "
        f"systemctl stop docker.socket docker containerd && {move} && systemctl start containerd docker",
    )


def _web_servers(cluster: Cluster, host: Host, report: HostReport) -> Iterator[PreflightFinding]:
    """What is in the way of HAProxy on a master. A reload of HAProxy does not report a port that it cannot open."""
    if report.has_other_haproxy:
        yield PreflightFinding(
            host.name,
            "refuse",
            "a HAProxy that mlops-infra did not set up runs here",
            "`lb.on_master` would replace /etc/haproxy/haproxy.cfg",
            "if nothing needs it: systemctl disable --now haproxy; otherwise remove `lb.on_master`",
        )
        return
    keys = {
        cluster.lb.ingress.http_port: "lb.ingress.http_port",
        cluster.lb.ingress.https_port: "lb.ingress.https_port",
        cluster.lb.stats.port: "lb.stats.port",
    }
    for port in sorted(keys.keys() & report.listening_before_haproxy):
        yield PreflightFinding(
            host.name,
            "refuse",
            f"port {port} is in use, and `lb.on_master` needs it for HAProxy",
            "another program listens on it",
            f"stop the program that `ss -ltnp 'sport = :{port}'` names, or set `{keys[port]}` to a free port",
        )


def _conflicts(cluster: Cluster, host: Host, report: HostReport, facts: Facts) -> Iterator[PreflightFinding]:
    """Installed packages that cannot stay beside containerd and Kubernetes. apt cannot tell: it does not have their
    repositories yet."""
    ours = set(kubernetes_packages(cluster))
    displaced: frozenset[str] = frozenset()
    wanted = "Kubernetes"
    if not distribution_containerd(facts):
        ours.update(containerd_packages(cluster))
        displaced = _RUNTIMES
        wanted = "containerd.io and Kubernetes"
    version, lost = cluster.versions.containerd, []
    for name, provides, depends, conflicts in (row for row in report.packages if row[0] not in ours):
        needs = [_relations(one)[0] for one in depends.split(",") if one.strip() and "|" not in one]
        if (
            displaced & {name, *(other for other, _, _ in _relations(provides))}
            or any(other in displaced and relation for other, relation, _ in needs)
            or any(other in ours | displaced and not relation for other, relation, _ in _relations(conflicts))
        ):
            lost.append(name)
        for other, relation, bound in needs:
            oldest = re.match(r"\d+(\.\d+)*", bound)
            if other == "containerd.io" and relation == ">=" and oldest and is_older(version, oldest[0]):
                yield PreflightFinding(
                    host.name,
                    "refuse",
                    f"apt would uninstall {name} to install containerd.io {version}",
                    f"{name} needs containerd.io {oldest[0]} or later",
                    f"to keep it, set `versions.containerd` to such a version; otherwise: apt-get remove {name}",
                )
    if lost:
        yield _would_uninstall(host, lost, wanted, "they conflict with these packages, or need a package that does")


def _removals(cluster: Cluster, host: Host, report: HostReport) -> Iterator[PreflightFinding]:
    """What apt's simulation uninstalls for the packages of the distribution. The plan shows the time services."""
    if report.removes:
        cause = "they conflict with a package of this role or of `host.extra_packages`, or need a package that does"
        yield _would_uninstall(host, list(report.removes), "the packages of this host", cause)
    if lost := [name for name in report.time_removes if name not in TIME_SERVICES]:
        package, _ = time_service(cluster.host.time_sync)
        cause = "a host has one time service; `host.time_sync: none` leaves it as it is"
        yield _would_uninstall(host, lost, package, cause)


def _would_uninstall(host: Host, names: list[str], wanted: str, cause: str) -> PreflightFinding:
    brief = f"apt would uninstall {', '.join(sorted(names))} to install {wanted}"
    remedy = f"if nothing needs them: apt-get remove {' '.join(map(quote, sorted(names)))}"
    return PreflightFinding(host.name, "refuse", brief, cause, remedy)


def _relations(field: str) -> list[tuple[str, str, str]]:
    """Package, operator and version of each entry in a field such as Depends; the last two may be empty."""
    return [(m[1], m[2] or "", m[3] or "") for entry in field.split(",") if (m := _RELATION.match(entry.strip()))]
