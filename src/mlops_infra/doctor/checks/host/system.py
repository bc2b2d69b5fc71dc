"""Operating system, size, clock, services, DNS resolver and identity."""

from __future__ import annotations

import re
from collections.abc import Callable
from shlex import join

from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Skipped, Verdict, api_probes, on_host
from mlops_infra.doctor.evidence.machine import machine_lines
from mlops_infra.doctor.evidence.needs import machine_needs
from mlops_infra.doctor.evidence.plan_changes import changes_of, evidence_of
from mlops_infra.doctor.probes import MACHINE, OBJECTS, SYSTEM, output_of
from mlops_infra.doctor.view import View
from mlops_infra.phases.host.distribution import ARCHITECTURES, SUPPORTED, is_supported, time_service
from mlops_infra.phases.preflight.checks import NEEDS

_MIB = 1024 * 1024

_SKEW_WARN, _SKEW_BAD = 15.0, 30.0
"""Seconds. The hosts' clocks are not read at the same instant; a busy workstation needs several seconds for all."""

_WORKSTATION_SKEW = 120.0
"""Seconds. The workstation's clock is read after the slowest host has responded."""

_CONTAINERS = ("systemd-nspawn", "lxc", "lxc-libvirt", "docker", "podman", "container-other")

_OTHER_CHECKS = re.compile(
    r"(containerd|kubelet|haproxy|keepalived|chrony|systemd-timesyncd|mlops-infra-(?!renewal)[\w-]+)\.(service|timer)"
)

_NO_UUID = re.compile(r"(?i)0{8}-|f{8}-|03000200-")
"""Values of firmware without a serial number."""

_ALIKE: tuple[tuple[str, Callable[[View, str], str], str, str, str], ...] = (
    # What must be unique, how to read it, why duplicates are a problem, the command for the second host, and what next.
    (
        "machine-id",
        lambda view, host: getattr(view.facts(host).value(SYSTEM), "machine_id", ""),
        "they were cloned from one image; DHCP and the journal cannot tell them apart",
        "rm -f /etc/machine-id && systemd-machine-id-setup",
        "reboot it",
    ),
    (
        "hostname",
        lambda view, host: getattr(view.facts(host).value(SYSTEM), "hostname", ""),
        "they were cloned from one image; their logs and metrics get mixed up",
        "hostnamectl set-hostname {host}",
        "reboot it",
    ),
    (
        "MAC address",
        lambda view, host: " ".join(machine_lines(view, host, "mac") or ()),
        "virtual machines were cloned with their network cards: switches send packets to the wrong one",
        "ip -br link",
        "shut it down and give its virtual machine another MAC address",
    ),
    (
        "product_uuid",
        lambda view, host: " ".join(u for u in machine_lines(view, host, "uuid") or () if not _NO_UUID.match(u)),
        "virtual machines were cloned with their definition; the kubelet uses it to tell machines apart",
        "cat /sys/class/dmi/id/product_uuid",
        "shut it down and give its virtual machine another UUID",
    ),
)


@Check.named("host.os", Severity.ERROR, needs=machine_needs)
def _os(view: View, host: str) -> Verdict:
    """Is the operating system supported? Debian 12 and 13, Ubuntu 22.04, 24.04 and 26.04, on amd64 or arm64. `up`
    refuses others."""
    system = view.facts(host).value(SYSTEM)
    if system is None:
        return Skipped("the operating system could not be read")
    name = f"{system.os_id} {system.os_version}".strip()
    if system.arch not in ARCHITECTURES:
        brief = f"the architecture {system.arch} is not supported"
    elif not is_supported(system.os_id, system.os_version):
        brief = f"{name or 'an unknown operating system'} is not supported"
    else:
        return OK
    known = ", ".join(f"{distribution.capitalize()} {version}" for distribution, version, _ in SUPPORTED)
    return Finding(
        brief,
        f"/etc/os-release: {name}; {system.arch}",
        "the machine was upgraded or reinstalled; `up` knows package and service names of these releases only",
        f"install one of {known} (amd64 or arm64), then mlops-infra up --limit {host}",
    )


@Check.named("host.resources", Severity.ERROR, needs=machine_needs)
def _resources(view: View, host: str) -> Verdict:
    """Is the machine large enough for its role? The minimum that `up` requires: 2 CPUs and 1700 MiB for a master, 1 and
    1000 for a worker, 1 and 256 for a load balancer."""
    system = view.facts(host).value(SYSTEM)
    if system is None:
        return Skipped("CPUs and memory could not be read")
    role = view.cluster.role(host)
    cpus, memory, _ = NEEDS[role]
    short = []
    if system.cpus < cpus:
        short.append(f"{system.cpus} of {cpus} CPU")
    if system.memory < memory * _MIB:
        short.append(f"{system.memory // _MIB} of {memory} MiB memory")
    if not short:
        return OK
    return Finding(
        f"it is too small for a {role}: {', '.join(short)}",
        "",
        "the machine was made smaller after it joined, or a memory module failed",
        f"give {host} more resources, and reboot it",
    )


@Check.named(
    "host.time",
    Severity.WARNING,
    needs=machine_needs,
    plan=True,
    claims=(r"^unit:(systemd-timesyncd|chrony)\.service$",),
)
def _time(view: View, host: str) -> Verdict:
    """Is the clock right and synchronised? Compares each host's clock with the median of all (more than 15 s is a
    warning, more than 30 s an error) and with the workstation's (more than 120 s is a warning), and checks the service
    of `host.time_sync`. Containers use the clock of their machine; their synchronisation is not checked."""
    kind = view.cluster.host.time_sync
    package, unit = time_service(kind, view.facts(host)) if kind != "none" else ("", "")
    skew = view.clock_offsets.get(host, 0.0)
    changes = changes_of(view, host, rf"^unit:{re.escape(unit)}$") if unit else ()
    remedy = f"mlops-infra up --limit {host}" if changes else on_host(host, _set_clock(package, unit))
    if abs(skew) > _SKEW_WARN:
        return Finding(
            f"the clock is {abs(skew):.0f} s {'ahead of' if skew > 0 else 'behind'} the other hosts",
            "",
            "time synchronisation is off or cannot reach its server; certificates and etcd need correct clocks",
            remedy,
            severity=Severity.ERROR if abs(skew) > _SKEW_BAD else None,
        )
    if finding := _differs_from_workstation(view, host, remedy):
        return finding
    if changes:
        return Finding(
            f"time synchronisation is off: {unit} is {changes[0].reason}",
            evidence_of(changes),
            "the service was stopped or failed",
            f"mlops-infra up --limit {host}",
        )
    system = view.facts(host).value(SYSTEM)
    lines = output_of(view.facts(host), MACHINE)
    if system is None or lines is None:
        return Skipped("the clock could not be read")
    if unit and lines.get("synchronised") == ("no",) and system.virtualization not in _CONTAINERS:
        return Finding(
            "the clock is not synchronised",
            "timedatectl: NTPSynchronized=no",
            "the time servers do not respond",
            on_host(host, "chronyc -n sources" if package == "chrony" else "timedatectl timesync-status"),
        )
    return OK


def _set_clock(package: str, unit: str) -> str:
    """The command that corrects the clock of a host with this time service."""
    if package == "chrony":
        return "chronyc -a makestep"
    return f"systemctl restart {unit}" if unit else "hwclock -s"


def _differs_from_workstation(view: View, host: str, remedy: str) -> Finding | None:
    """The finding about a clock that differs from the workstation's. `remedy` corrects the host's clock."""
    system = view.facts(host).value(SYSTEM)
    if system is None:
        return None
    skew = system.clock - view.now.timestamp()
    if abs(skew) <= _WORKSTATION_SKEW:
        return None
    cause = "one of the two clocks is wrong"
    if machine_lines(view, host, "synchronised") == ("yes",):
        cause = "the host is synchronised, so the workstation's clock or the host's time server is wrong"
        remedy = "correct the workstation's clock; if it is right, name other servers in `host.time_servers`"
    return Finding(
        f"the clock is {abs(skew):.0f} s {'ahead of' if skew > 0 else 'behind'} the workstation's",
        f"the workstation has {view.now:%Y-%m-%d %H:%M} UTC",
        f"{cause}; new certificates and tokens may count as not yet valid, or as expired",
        remedy,
    )


@Check.named("host.units", Severity.WARNING, needs=machine_needs)
def _units(view: View, host: str) -> Verdict:
    """Are there failed services? `systemctl --failed`, without the services that other checks cover."""
    lines = output_of(view.facts(host), MACHINE)
    if lines is None:
        return Skipped("systemd did not respond")
    failed = [u for u in lines.get("failed", ()) if u and not _OTHER_CHECKS.fullmatch(u)]
    if not failed:
        return OK
    return Finding(
        f"failed services: {', '.join(failed)}",
        "",
        "a service exited with an error and was not restarted",
        on_host(host, f"systemctl restart {join(failed)}"),
    )


@Check.named("host.resolver", Severity.WARNING, roles=NODES, needs=machine_needs, api=api_probes(OBJECTS))
def _resolver(view: View, host: str) -> Verdict:
    """Does the node have a nameserver that pods can use? Pods resolve external names through the node's nameservers. A
    loopback address leads back to CoreDNS itself. With systemd-resolved the kubelet uses the real nameservers."""
    servers = machine_lines(view, host, "stub")
    if not servers:
        return OK
    crashes = _coredns_crashes_on(view, host)
    return Finding(
        f"pods cannot use this node's nameserver {', '.join(servers)}, which is a loopback address"
        + ("; CoreDNS queries itself and crashes" if crashes else ""),
        "/etc/resolv.conf, and no /run/systemd/resolve/resolv.conf",
        "a DNS resolver runs on the host itself; CoreDNS forwards to that address, reaches itself, detects the loop "
        "and exits",
        on_host(host, "cat /etc/resolv.conf") + "   # then set nameservers that pods can reach, there or in the file "
        "that the kubelet's resolvConf names",
        severity=Severity.ERROR if crashes else None,
    )


def _coredns_crashes_on(view: View, host: str) -> bool:
    """Whether a CoreDNS pod on this node does not stay up."""
    return any(
        container.get("restartCount", 0) and not container.get("ready")
        for pod in view.objects(OBJECTS, "Pod") or ()
        if (pod.get("metadata", {}).get("labels") or {}).get("k8s-app") == "kube-dns"
        and pod.get("spec", {}).get("nodeName") == host
        for container in pod.get("status", {}).get("containerStatuses") or ()
    )


@Check.named("host.unique", Severity.WARNING, scope="cluster", needs=machine_needs)
def _unique(view: View, _: str) -> Verdict:
    """Is every machine unique? Machines cloned from one image can share /etc/machine-id, the hostname, the MAC address
    or the firmware's UUID. Checks the network card of the default route; containers have no firmware."""
    found = []
    for what, value_of, cause, command, then in _ALIKE:
        by_value: dict[str, list[str]] = {}
        for host in view.cluster.all_hosts:
            if value := value_of(view, host.name):
                by_value.setdefault(value, []).append(host.name)
        found += [
            Finding(
                f"{', '.join(names)} have the same {what}",
                value,
                cause,
                on_host(names[1], command.format(host=names[1])) + f"   # then {then}",
                hosts=tuple(names),
            )
            for value, names in by_value.items()
            if len(names) > 1
        ]
    return tuple(found) or OK
