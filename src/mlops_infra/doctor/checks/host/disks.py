"""Disk space, inodes and read-only file systems."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from shlex import quote
from typing import Any

from mlops_infra.core import Command, Probe
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict, on_host
from mlops_infra.doctor.evidence.addons import disk_user_needs, disk_users
from mlops_infra.doctor.evidence.largest import largest_lines, largest_probe
from mlops_infra.doctor.evidence.machine import machine_lines
from mlops_infra.doctor.evidence.needs import machine_needs
from mlops_infra.doctor.probes import MACHINE, output_of
from mlops_infra.doctor.view import View
from mlops_infra.engine.failed_reads import failed_reads
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.preflight.data_paths import DataDisk, data_disks, data_paths
from mlops_infra.phases.preflight.file_systems import disks_script, parse_disks
from mlops_infra.pod.contract.reserves import LARGEST

_FULL, _LOW = 0.05, 0.15
"""Free share of a file system, or of LARGEST. Below the first, writes can soon fail."""
_SYSTEM_MOUNTS = ("/", "/var", "/var/log")
"""Those that can hold the journal or apt's cache."""


def _file_systems(view: View, host: str, key: str) -> Iterator[tuple[str, int, int]]:
    """Mount point, used and free space (KiB or inodes) of each file system, as df reports them."""
    seen = set()
    for line in (output_of(view.facts(host), MACHINE) or {}).get(key, ()):
        fields = line.split(None, 5)
        if len(fields) == 6 and fields[2].isdigit() and fields[3].isdigit() and fields[1] != "0":
            size = (fields[1], fields[2], fields[3])
            if size not in seen:
                seen.add(size)
                yield fields[5], int(fields[2]), int(fields[3])


def _data_probe(cluster: Cluster, host: Host) -> Command:
    return Command("doctor-disks", disks_script(one.path for one in data_paths(cluster, host)), timeout=15)


def _data_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return machine_needs(cluster, host) | {_data_probe(cluster, host)}


def _data_disks(view: View, name: str) -> list[DataDisk]:
    host = view.cluster.host_named(name)
    answer = view.facts(name).value(_data_probe(view.cluster, host))
    return data_disks(view.cluster, host, parse_disks(answer.stdout)) if answer else []


def _has_unmeasured_data(view: View, name: str) -> bool:
    probe = _data_probe(view.cluster, view.cluster.host_named(name))
    answer = view.facts(name).value(probe)
    if answer is None:
        return bool(failed_reads(view.facts(name), [probe]))
    measured = parse_disks(answer.stdout)
    return not measured or None in measured.values()


def _shortages(view: View, host: str, key: str, what: str, unit: Callable[[int], str]) -> list[tuple[float, str, str]]:
    """The free share, description and mount point of each file system that is nearly full, or below its reserve.

    The share of space is that of at most LARGEST.
    """
    amounts = {mount: (used, free) for mount, used, free in _file_systems(view, host, key)}
    effects = {}
    for disk in _data_disks(view, host):
        measured = disk.file_system
        if key == "inodes":
            amounts.setdefault(measured.mount, (measured.inodes - measured.free_inodes, measured.free_inodes))
            continue
        amounts.setdefault(measured.mount, ((measured.size - measured.free) // 1024, measured.free // 1024))
        if disk.reserve and measured.free < disk.reserved:
            effects[measured.mount] = f"; with less than {_kib(disk.reserved // 1024)} {disk.reserve.effect}"
    found = []
    for mount, (used, free) in amounts.items():
        share = free / (used + free) if used + free else 1.0
        text = f"{mount}: {share:.0%} of {what} free ({unit(free)}){effects.get(mount, '')}"
        if key != "inodes":
            share = max(share, free * 1024 / LARGEST)
        if share < _LOW or mount in effects:
            found.append((share, text, mount))
    return found


def _advice(view: View, host: str, key: str, mount: str) -> tuple[str, str]:
    """The usual cause of a shortage on this file system, and the script that frees it or shows what fills it."""
    df = f"df {'-i' if key == 'inodes' else '-h'} {quote(mount)}"
    if mount in _SYSTEM_MOUNTS:
        cause = (
            "logs, or data that outgrew the disk: delete what is no longer needed. etcd stops when it cannot write, "
            "and the kubelet evicts pods"
        )
        return cause, f"journalctl -q --vacuum-size=200M; apt-get clean; {df}"
    paths = [one.path for disk in _data_disks(view, host) if disk.file_system.mount == mount for one in disk.paths]
    cause = f"the data in {', '.join(paths) or mount} outgrew {mount}: delete what is no longer needed, or enlarge it"
    script = f"du -xh {'--inodes ' if key == 'inodes' else ''}-d 2 {quote(mount)} | sort -h | tail -n 20; {df}"
    return cause, script


def _space(key: str, what: str, unit: Callable[[int], str]) -> Callable[[View, str], Verdict]:
    def judge(view: View, host: str) -> Verdict:
        if output_of(view.facts(host), MACHINE) is None:
            return Skipped("df did not respond")
        found = _shortages(view, host, key, what, unit)
        if not found and not machine_lines(view, host, key):
            return Skipped("df failed for the system's directories")
        if not found and _has_unmeasured_data(view, host):
            return Skipped("df failed or did not respond for the directories with data")
        if not found:
            return OK
        worst = min(found)
        cause, script = _advice(view, host, key, worst[2])
        largest = largest_lines(view.facts(host), largest_probe(view.cluster, view.cluster.host_named(host)))
        return Finding(
            worst[1],
            "\n".join([*(text for _, text, _ in sorted(found)), *largest, *disk_users(view, host)]),
            cause,
            on_host(host, script),
            severity=Severity.CRITICAL
            if worst[0] < _FULL and view.cluster.role(host) == "master"
            else None
            if worst[0] < _FULL
            else Severity.WARNING,
        )

    return judge


def _kib(number: int) -> str:
    return f"{number / 1048576:.1f} GiB"


@Check.named("host.readonly", Severity.ERROR, needs=machine_needs)
def _readonly(view: View, host: str) -> Verdict:
    """Are the disks writable? If the kernel made a file system of /, /var or /var/lib read-only, etcd and the kubelet
    stop."""
    # If several file systems are mounted at one place, the last one is visible.
    state = dict(line.split(" ", 1) for line in machine_lines(view, host, "mount") or () if " " in line)
    places = [place for place, how in state.items() if how == "ro"]
    if not places:
        return OK
    return Finding(
        f"{', '.join(places)} {'is' if len(places) == 1 else 'are'} mounted read-only",
        "/proc/mounts: ro",
        "the kernel made the file system read-only after a disk error, or it was mounted that way",
        on_host(host, "dmesg --level=err,crit,alert,emerg"),
    )


DISK = Check(
    "host.disk",
    "Is there free disk space?",
    Severity.ERROR,
    _space("disk", "space", _kib),
    "Checks /, /var and the directories of etcd, containerd, the kubelet, volumes, caches, logs and backups. It warns "
    "below 15 % free, and below a disk's own reserve: the kubelet's eviction threshold, or what the object store and "
    "runs leave free. Below 5 % it is an error, on masters a critical one. A disk counts as at most 400 GiB. It names "
    "the largest files and folders.",
    needs=lambda cluster, host: (
        _data_needs(cluster, host) | disk_user_needs(cluster, host) | {largest_probe(cluster, host)}
    ),
)


INODES = Check(
    "host.inodes",
    "Are there free inodes?",
    Severity.ERROR,
    _space("inodes", "inodes", str),
    "A file system without free inodes is full, even if df shows free space: many small files, often old image layers.",
    needs=_data_needs,
)
