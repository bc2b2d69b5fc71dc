"""StoredDiagnosis, swap, kernel modules and settings."""

from __future__ import annotations

import re

from mlops_infra.doctor.check import ALL_ROLES, NODES, OK, Check, Finding, Severity, Skipped, Verdict, on_host
from mlops_infra.doctor.evidence.machine import machine_lines, machine_numbers
from mlops_infra.doctor.evidence.needs import machine_needs, swap_needs
from mlops_infra.doctor.evidence.plan_changes import changes_of, drifted, evidence_of
from mlops_infra.doctor.probes import SWAPS, SYSTEM
from mlops_infra.doctor.view import View

_CONNTRACK_FULL = 0.75

_MEMORY_LOW = 0.02
"""Share of all memory that is available: at this level the kernel starts to kill processes. The page cache counts as
available."""


@Check.named("host.swap", Severity.WARNING, roles=NODES, needs=swap_needs, plan=True, claims=("^swap$",))
def _swap(view: View, host: str) -> Verdict:
    """Is swap off, also after a reboot? Swap in use, an entry in /etc/fstab, a swap unit or zram: the kubelet does not
    start while swap is on."""
    if view.cluster.host.swap != "off":
        return Skipped("cluster.yaml allows swap")
    areas = view.facts(host).value(SWAPS) or ()
    changes = changes_of(view, host, "^swap$")
    if view.plan is not None and not changes:
        return OK
    if not changes and not areas:
        return OK
    active = bool(areas) and any("swap:" in c.diff for c in changes)
    return Finding(
        f"swap is on: {', '.join(areas)}" if active else "swap will be on after the next reboot",
        evidence_of(changes),
        "an entry in /etc/fstab, a swap unit or zram; the kubelet does not start while swap is on",
        f"mlops-infra up --limit {host}",
        severity=Severity.ERROR if active else None,
    )


@Check.named("host.conntrack", Severity.WARNING, roles=ALL_ROLES, needs=machine_needs)
def _conntrack(view: View, host: str) -> Verdict:
    """Is there room in the conntrack table? The kernel needs one entry per connection through kube-proxy and Flannel.
    Warns from 75 % of nf_conntrack_max."""
    numbers = machine_numbers(view, host, "conntrack")
    if numbers is None or len(numbers) != 2 or not numbers[1] or numbers[0] < _CONNTRACK_FULL * numbers[1]:
        return OK
    used, most = numbers
    return Finding(
        f"the conntrack table is {used / most:.0%} full",
        f"nf_conntrack_count {used}, nf_conntrack_max {most}",
        "very many connections, or connections that are never closed; when the table is full, new ones are dropped",
        on_host(host, f"sysctl -w net.netfilter.nf_conntrack_max={most * 2}"),
    )


@Check.named("host.memory", Severity.WARNING, needs=machine_needs)
def _memory(view: View, host: str) -> Verdict:
    """Is there free memory? Warns below 2 % of available memory. node.pressure reports memory pressure that the kubelet
    detects."""
    numbers = machine_numbers(view, host, "memory")
    if numbers is None or len(numbers) != 2 or not numbers[0] or numbers[1] >= _MEMORY_LOW * numbers[0]:
        return OK
    total, free = numbers
    return Finding(
        f"{free / total:.1%} of the memory is available",
        f"MemAvailable {free // 1024} MiB of {total // 1024}",
        "a process that grows, or pods without memory limits; the kernel kills the largest process",
        on_host(host, "ps -eo pid,rss,comm --sort=-rss"),
    )


@Check.named("host.cgroup", Severity.WARNING, scope="cluster", advice=True)
def _cgroup(view: View, _: str) -> Verdict:
    """Does the kernel use cgroup v2? The kubelet's support for cgroup v1 is in maintenance mode since 1.31. From 1.35
    it starts there only with `failCgroupV1: false`. Until then everything works, so this is advice."""
    systems = {host.name: view.facts(host.name).value(SYSTEM) for host in view.cluster.nodes}
    old = [name for name, system in systems.items() if system is not None and system.cgroup_version == 1]
    if not old:
        return OK
    return Finding(
        f"{', '.join(old)}: cgroup v1 is in use, which Kubernetes 1.35 and later refuse",
        "",
        "the kernel was started with systemd.unified_cgroup_hierarchy=0, or is too old",
        on_host(old[0], "grep -r unified_cgroup_hierarchy /etc/default/grub /proc/cmdline"),
        hosts=tuple(old),
    )


def _older_kernel(view: View, host: str) -> str:
    """The newest installed kernel, if it is newer than the running one and of the same flavour; else ""."""
    system = view.facts(host).value(SYSTEM)
    if system is None:
        return ""

    def parts(version: str) -> tuple[str, list[int]]:
        """Flavour (amd64, generic …) and version numbers."""
        return version.rpartition("-")[2], [int(n) for n in re.findall(r"\d+", version)]

    kind, running = parts(system.kernel)
    alike = [v for v in machine_lines(view, host, "kernel") or () if parts(v)[0] == kind]
    newest = max(alike, key=lambda v: parts(v)[1], default="")
    # If the running kernel is no longer installed, it cannot be compared with the others.
    return newest if system.kernel in alike and parts(newest)[1] > running else ""


@Check.named("host.reboot", Severity.WARNING, scope="cluster", needs=machine_needs, advice=True)
def _reboot(view: View, _: str) -> Verdict:
    """Does a host need a reboot? Reads /run/reboot-required, which Ubuntu creates after some updates, and compares the
    kernels in /boot with the running one of the same flavour."""
    newer = {h.name: kernel for h in view.cluster.all_hosts if (kernel := _older_kernel(view, h.name))}
    waiting = tuple(h.name for h in view.cluster.all_hosts if machine_lines(view, h.name, "reboot") or h.name in newer)
    if not waiting:
        return OK
    return Finding(
        f"reboot required: {', '.join(waiting)}",
        "\n".join([f"{host}: Linux {kernel} is installed but not running" for host, kernel in newer.items()])
        or "/run/reboot-required",
        "a new kernel or library was installed and is not in use yet",
        "mlops-infra hosts patch",
        hosts=waiting,
    )


MODULES = Check(
    "host.modules",
    "Are the kernel modules loaded?",
    Severity.ERROR,
    drifted("the modules were unloaded, or their file below /etc/modules-load.d was removed", "^kernel-modules:"),
    "Containers need overlay; Services between pods of one node need br_netfilter.",
    roles=ALL_ROLES,
    plan=True,
    claims=("^kernel-modules:",),
)


SYSCTL = Check(
    "host.sysctl",
    "Are the kernel settings (sysctl) correct?",
    Severity.ERROR,
    drifted("another program or person set another value, now or for the next boot", "^sysctls:"),
    "Without net.ipv4.ip_forward and the bridge settings, packets between pods are dropped. Checks the current values "
    "and the file that sets them at boot.",
    plan=True,
    claims=("^sysctls:",),
)
