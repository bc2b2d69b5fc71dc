"""The output of the preflight script of one host."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from mlops_infra.phases.preflight.file_systems import FileSystem, parse_disks, parse_local_disks
from mlops_infra.phases.preflight.routes import Route, parse_routes

__all__ = ["Attempt", "HostReport", "parse_report"]

Attempt = tuple[str, int, str]
"""Address or name, port, and outcome: `open`, `refused`, `timeout`, `blocked`, `unresolved` or `unknown`."""


@dataclass(frozen=True, slots=True)
class HostReport:
    """Prepared hosts do not report ports and connections, nor disks unless they can get the ML stores."""

    prepared: bool
    """The host has /var/lib/mlops-infra/manifest.json."""
    kubeadm: bool
    """The host has files that kubeadm writes when a node joins."""
    dropins: tuple[str, ...] = ()
    """Files with a CRI section for containerd."""
    advertised: str = ""
    """The address with which this master joined; empty on other hosts."""
    is_stopped_by_restore: bool = False
    """A restore has stopped this master's control plane, and has not started it again."""
    disks: Mapping[str, FileSystem | None] = field(default_factory=dict)
    """The file system of each data path; None if it could not be measured."""
    local_disks: tuple[FileSystem, ...] = ()
    """All that could hold data."""
    listening: frozenset[int] = frozenset()
    """TCP ports in use."""
    tcp: tuple[Attempt, ...] = ()
    """Connections to other hosts."""
    udp: tuple[Attempt, ...] = ()
    """Datagrams to other hosts."""
    outbound: tuple[Attempt, ...] = ()
    """TCP connections to package and image servers."""
    skipped: tuple[str, ...] = ()
    """Checks that could not run, as sentences."""
    mac: str = ""
    """The MAC address of the network card with the node's address."""
    source: str = ""
    """The address from which a master that has not joined yet connects to the others."""
    is_new: bool = False
    """A node that has not joined, or a load balancer that is not prepared."""
    containerd_root: str = ""
    """The root in a configuration of containerd that would be replaced, if it is another directory than ours."""
    root_with_docker: str = ""
    """The root that containerd would leave although Docker uses it, unless it is `containerd_root`."""
    other_networks: tuple[str, ...] = ()
    """The CNI files of Podman and nerdctl on a host that has yet to join."""
    dangling: tuple[str, ...] = ()
    """Data directories that are links to nowhere."""
    packages: tuple[tuple[str, ...], ...] = ()
    """Name, Provides, Depends and Conflicts of installed packages that concern containers."""
    removes: tuple[str, ...] = ()
    """What apt would uninstall to install the packages of the distribution."""
    time_removes: tuple[str, ...] = ()
    """The same for the time service."""
    is_curl_confined: bool = False
    ufw: tuple[str, ...] = ()
    """Lines of iptables-save, where ufw is enabled."""
    firewalld: tuple[str, ...] = ()
    """The lines that describe its zones, where firewalld runs."""
    zone: str = ""
    """firewalld's default zone."""
    card: str = ""
    """The interface with the node's address."""
    empty_resolver: str = ""
    """The resolv.conf that pods would get, if it has no name server that they can reach."""
    listening_before_haproxy: frozenset[int] = frozenset()
    """TCP ports in use on a master that is about to get HAProxy."""
    has_other_haproxy: bool = False
    """Such a master runs a HAProxy that somebody else has set up."""
    docker_networks: tuple[tuple[str, str], ...] = ()
    """Docker's bridges, each with its address and prefix."""
    docker_ports: tuple[tuple[str, int], ...] = ()
    """Protocol and number of the ports that Docker publishes. Not read with `security.firewall: false`."""
    has_firewall: bool = False
    """Such a host has the rules of `security.firewall` already."""
    leased_on: str = ""
    """The interface with the node's address, if that address has a limited lifetime."""
    routes: tuple[Route, ...] = ()
    """The routes of all tables."""


def parse_report(stdout: str) -> HostReport:
    """`stdout` has one `key value` per line; a key may be repeated."""
    values: dict[str, list[str]] = {}
    for line in stdout.splitlines():
        key, _, value = line.partition(" ")
        values.setdefault(key, []).append(value.strip())
    return HostReport(
        prepared=values.get("prepared") == ["yes"],
        kubeadm=values.get("kubeadm") == ["yes"],
        dropins=tuple(values.get("dropin", ())),
        advertised="".join(values.get("advertised", ())),
        is_stopped_by_restore="stopped-by-restore" in values,
        disks=parse_disks(stdout),
        local_disks=parse_local_disks(stdout),
        listening=frozenset(int(port, 16) for port in values.get("listen", ())),
        tcp=tuple(_attempt(text) for text in sorted(values.get("tcp", ()))),
        outbound=tuple(_attempt(text) for text in sorted(values.get("outbound", ()))),
        udp=tuple(_attempt(text) for text in sorted(values.get("udp", ()))),
        skipped=tuple(values.get("skipped", ())),
        source="".join(values.get("source", ())),
        mac="".join(values.get("mac", ())),
        is_new=values.get("new") == ["yes"],
        containerd_root="".join(values.get("containerd-root", ())),
        root_with_docker="".join(values.get("root-with-docker", ())),
        other_networks=tuple(values.get("other-network", ())),
        dangling=tuple(values.get("dangling", ())),
        packages=tuple(tuple(row.split(";")) for row in values.get("package", ()) if row.count(";") == 3),
        removes=tuple(values.get("removes", ())),
        time_removes=tuple(values.get("time-removes", ())),
        is_curl_confined="confined" in values,
        ufw=tuple(values.get("ufw", ())),
        firewalld=tuple(values.get("firewalld", ())),
        zone="".join(values.get("zone", ())),
        card=values.get("card", [""])[0],
        empty_resolver="".join(values.get("no-name-server", ())),
        listening_before_haproxy=frozenset(int(port, 16) for port in values.get("listen-before-haproxy", ())),
        has_other_haproxy="other-haproxy" in values,
        docker_networks=tuple((bridge, net) for bridge, net in map(str.split, values.get("docker-network", ()))),
        docker_ports=tuple((protocol, int(port)) for protocol, port in map(str.split, values.get("docker-port", ()))),
        has_firewall="firewall" in values,
        leased_on="".join(values.get("leased", ())),
        routes=parse_routes(values.get("route", ())),
    )


def _attempt(text: str) -> Attempt:
    address, port, outcome = text.split()
    return address, int(port), outcome
