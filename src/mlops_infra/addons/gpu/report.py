"""What a host reports about its GPUs, and the checks, refusals and lines of `status` that follow from it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import Any, Literal

from mlops_infra.addons.gpu.driver import DRIVER, PLUGIN_SETTINGS, TOOLKIT
from mlops_infra.addons.gpu.host import PERSISTENCE_UNIT, RESTART_PLUGIN, is_managed, resource_of
from mlops_infra.core import Command, Facts, Package, Probe, Stat, System
from mlops_infra.core.foreign_work import GPU_PROCESSES
from mlops_infra.kube.probes import NODES, PODS
from mlops_infra.model.checks.gpu import oldest_toolkit
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.foreign_work import foreign_work_of
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["REPORT", "Fault", "GpuType", "driver_findings", "gpu_types", "probes_of", "status_line"]

_SCRIPT = Path(__file__).with_name("report.sh").read_text("utf-8")
REPORT = Command(
    "gpu", f"module_file={quote(DRIVER.module_file)}\npersistence_unit={PERSISTENCE_UNIT}\n{_SCRIPT}", timeout=100
)
_NEEDS_RESET = re.compile(r"NVRM: Xid \([^)]*\): (46|48|79|95|119|120|154)\b")
_NO_NOUVEAU = "echo 'blacklist nouveau' >/etc/modprobe.d/no-nouveau.conf && update-initramfs -u"
_HEADERS = "apt-get install -y --reinstall linux-headers-{}"
"""DKMS builds its modules when the headers of a kernel are installed."""
_DEBIAN = (
    "apt-get install -y curl linux-headers-$(dpkg --print-architecture) && "
    "curl -fO https://developer.download.nvidia.com/compute/cuda/repos/debian{release}/{arch}/cuda-keyring_1.1-1_all.deb"
    " && dpkg -i cuda-keyring_1.1-1_all.deb && apt-get update && "
    "apt-get install -y nvidia-driver-cuda nvidia-kernel-open-dkms"
)
"""From NVIDIA's repository: Debian's own driver is too old for CUDA 13."""
_UBUNTU_TOOLS = (
    "apt-get install -y $(dpkg -l 'nvidia-kernel-common-*' | grep -oP '^[ih]i +\\K[^ :]+' | sed s/kernel-common/utils/)"
)
"""nvidia-smi in the version of the installed driver."""
_UBUNTU = f"apt-get install -y ubuntu-drivers-common && ubuntu-drivers install --gpgpu && {_UBUNTU_TOOLS}"
_CUDA_13 = 580
"""The oldest driver for it."""
_FULL_TOOLKIT = Package("nvidia-container-toolkit")
_TOOLKIT_PARTS = (_FULL_TOOLKIT.name, TOOLKIT, "libnvidia-container-tools", "libnvidia-container1")
_INSTALL = "apt-get install -y --allow-downgrades --allow-change-held-packages"
_NO_MEMORY = ("[N/A]", "[Not Supported]")


@dataclass(frozen=True, slots=True)
class Fault:
    """What is wrong on a host. `script` fixes or shows it, as root there; `reboots`: a reboot follows."""

    brief: str
    evidence: str
    cause: str
    script: str = ""
    reboots: bool = False


@dataclass(frozen=True, slots=True)
class GpuType:
    """A type of GPU, as nvidia-smi names it. `memory` is in MiB; None for one that uses the host's, such as GB10."""

    name: str
    memory: int | None

    def __str__(self) -> str:
        return self.name if self.memory is None else f"{self.name} ({self.memory} MiB)"


def gpu_types(facts: Facts) -> list[GpuType]:
    """The types of a host's GPUs, the smallest first. It is empty unless all of them could be read."""
    types = set()
    for line in _values(facts, "card"):
        name, memory, _ = line.rsplit(", ", 2)
        # For a broken GPU nvidia-smi may exit with 0, and print `[Unknown Error]` or `ERR!` in place of a value.
        if name.startswith(("[", "ERR!")) or not (memory.isdecimal() or memory in _NO_MEMORY):
            return []
        types.add(GpuType(name, None if memory in _NO_MEMORY else int(memory)))
    return sorted(types, key=lambda gpu: (gpu.memory is None, gpu.memory, gpu.name))


def probes_of(_: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({REPORT, System(), Stat(PLUGIN_SETTINGS), _FULL_TOOLKIT} if is_managed(host) else ())


def driver_findings(cluster: Cluster, host: Host, facts: Facts) -> Iterator[PreflightFinding]:
    """Refuses a new host without a working driver. Later it is a warning: one GPU must not stop every `up`."""
    if not is_managed(host):
        # The operator brings Fabric Manager only with its own driver, and then the host lists no cards.
        if host.gpu and (fault := fabric_fault(host, facts)):
            yield _finding(host, fault, "warn")
        return
    yield from _other_toolkit(cluster, host, facts)
    # An administrator may have installed and held the toolkit, but only `up` writes this file.
    is_new = facts.value(Stat(PLUGIN_SETTINGS)) is None
    versions = {int(line.rpartition(", ")[2].partition(".")[0] or 0) for line in _values(facts, "card")}
    if versions and min(versions) < _CUDA_13 and is_new:
        brief = f"NVIDIA's driver {min(versions)} is too old for CUDA 13, which PyPI's torch uses"
        remedy = f"install driver {_CUDA_13} or later (`mlops-infra docs gpu`), or use builds of torch for CUDA 12"
        yield PreflightFinding(host.name, "warn", brief, "", remedy)
    if fault := nouveau_fault(host, facts) or driver_fault(host, facts) or fabric_fault(host, facts):
        yield _finding(host, fault, "refuse" if is_new else "warn")


def _finding(host: Host, fault: Fault, severity: Literal["refuse", "warn"]) -> PreflightFinding:
    steps = " && ".join(filter(None, (fault.script, "reboot" * fault.reboots)))
    return PreflightFinding(host.name, severity, fault.brief, fault.cause, f"as root on {host.name}: {steps}")


def _other_toolkit(cluster: Cluster, host: Host, facts: Facts) -> Iterator[PreflightFinding]:
    full, wanted = facts.value(_FULL_TOOLKIT), cluster.versions.nvidia_toolkit
    if not full or (version := full.version.partition("-")[0]) == wanted:
        return
    cause = "both packages must have the same version, and Docker needs the first for its GPUs"
    parts = " ".join(f"{name}={wanted}-1" for name in _TOOLKIT_PARTS)
    where = f"as root on {host.name}, with NVIDIA's repository (`mlops-infra docs gpu`)"
    remedy = f"{where}: apt-get update && {_INSTALL} {parts}"
    is_release = re.fullmatch(r"\d+\.\d+\.\d+", version)
    plugin = cluster.versions.nvidia_device_plugin
    if is_release and is_older(version, oldest_toolkit(plugin)):
        cause += f"; with device plugin {plugin}, pods need the nvidia-cdi-hook of {oldest_toolkit(plugin)} or later"
    elif is_release:
        remedy = f'set `versions.nvidia_toolkit: "{version}"`, or {remedy}'
    brief = f"{_FULL_TOOLKIT.name} {version} is installed, and apt would remove it to install {TOOLKIT} {wanted}"
    yield PreflightFinding(host.name, "refuse", brief, cause, remedy)


def status_line(host: Host, facts: Facts) -> tuple[str, dict[str, Any]]:
    """The line of a host in `status`, and its fields for JSON."""
    cards, resource = [line.split(", ") for line in _values(facts, "card")], resource_of(host)
    usable, users = _count(host, facts, "allocatable"), dict(_users(host, facts))
    foreign = foreign_work_of(host.name, facts)
    taken = len({process.gpu for process in foreign.gpu_processes})
    free = None
    if usable is not None and GPU_PROCESSES not in foreign.unknown:
        share = host.gpu.share if host.gpu else 1
        free = max(usable - sum(users.values()) - taken * share, 0)
    names = [f"{card[0]} ({card[1]} MiB)" for card in cards]
    parts = [f"{names.count(name)} x {name}" for name in dict.fromkeys(names)] or ["no GPU responds"]
    parts += [f"driver {cards[0][-1]}"] if cards else []
    parts += [] if usable is None else [f"{'an unknown number' if free is None else free} of {usable} {resource} free"]
    parts += [f"held by {', '.join(users)}"] if users else []
    if taken:
        parts.append(f"{taken} used outside of Kubernetes")
    parts = parts if facts.value(REPORT) else ["unknown"]
    fields = {"host": host.name, "cards": [card[0] for card in cards], "driver": cards[0][-1] if cards else None}
    counts = {"resource": resource, "allocatable": usable, "free": free, "pods": list(users)}
    return (f"{host.name}: {', '.join(parts)}", {**fields, **counts})


def _values(facts: Facts, word: str) -> list[str]:
    lines = answer.stdout.splitlines() if (answer := facts.value(REPORT)) else ()
    return [line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")]


def _count(host: Host, facts: Facts, field: str) -> int | None:
    """Of the host's resource in the status of its Node; None without an answer of the API."""
    nodes = (node for node in facts.value(NODES) or () if node["metadata"]["name"] == host.name)
    return next((int(node.get("status", {}).get(field, {}).get(resource_of(host), 0)) for node in nodes), None)


def _users(host: Host, facts: Facts) -> Iterator[tuple[str, int]]:
    def held(container: Mapping[str, Any]) -> int:
        return int(container.get("resources", {}).get("limits", {}).get(resource_of(host), 0))

    for pod in facts.value(PODS) or ():
        spec, meta = pod["spec"], pod["metadata"]
        count = max([sum(map(held, spec["containers"])), *map(held, spec.get("initContainers", ()))])
        if count and spec.get("nodeName") == host.name and pod["status"].get("phase") in ("Pending", "Running"):
            yield f"{meta['namespace']}/{meta['name']}", count


def nouveau_fault(_: Host, facts: Facts) -> Fault | None:
    if not _values(facts, "nouveau") or not _values(facts, "error"):
        return None
    return Fault(
        "nouveau holds the GPUs",
        "/sys/module/nouveau exists",
        "NVIDIA's driver cannot load beside it",
        _NO_NOUVEAU,
        reboots=True,
    )


def driver_fault(_: Host, facts: Facts) -> Fault | None:
    error, system = " ".join(_values(facts, "error")), facts.value(System())
    if not error:
        return None
    if "version mismatch" in error:
        cause = "its packages were updated, and the earlier module is still loaded"
        return Fault("NVIDIA's driver and its libraries have different versions", error, cause, reboots=True)
    if "does not respond" in error:
        cause = "without persistence it initialises every idle GPU first; if it stays slow with it, a GPU is broken"
        return Fault("NVIDIA's driver does not respond in time", error, cause, "nvidia-smi -pm 1")
    if "not installed" in error:
        is_ubuntu = system is None or system.os_id == "ubuntu"
        if _values(facts, "module"):
            tools = _UBUNTU_TOOLS if is_ubuntu else "apt-get install -y nvidia-smi"
            return Fault("nvidia-smi is not installed", error, "the driver's module is loaded without its tools", tools)
        install, cause = _UBUNTU, "mlops-infra does not install it"
        if system is not None and not is_ubuntu:
            arch = "sbsa" if system.arch in ("arm64", "aarch64") else "x86_64"
            install = _DEBIAN.format(release=system.os_version.partition(".")[0], arch=arch)
        return Fault("NVIDIA's driver is not installed", error, cause, install, reboots=True)
    cause = "its module is not loaded, secure boot refuses it, or a GPU does not respond"
    return Fault("NVIDIA's driver does not work", error, cause, "journalctl -k -b -g 'NVRM|nvidia' -n 20")


def fabric_fault(_: Host, facts: Facts) -> Fault | None:
    evidence, cards = "".join(_values(facts, "no-fabric")), _values(facts, "card")
    if not evidence or not cards:
        return None
    brief = "CUDA cannot start: the GPUs have NVSwitches, and Fabric Manager does not run"
    driver = cards[0].rpartition(", ")[2]
    installed = _values(facts, "fabric-manager")
    # If it has run before in this boot, NCCL fails after its start until the GPUs are reset.
    start = "systemctl enable --now nvidia-fabricmanager"
    if driver in installed:
        cause = "its service is stopped or has failed; `journalctl -u nvidia-fabricmanager` tells why"
        return Fault(brief, evidence, cause, start, reboots=True)
    cause = f"it has version {installed[0]}, and the driver {driver}" if installed else "its package is not installed"
    # Newer packages from NVIDIA have no branch in their name.
    names = (f"nvidia-fabricmanager-{driver.partition('.')[0]}", "nvidia-fabricmanager")
    subnet_manager = " nvlsm" if cards[0].startswith("NVIDIA B") else ""
    install = " || ".join(f"{_INSTALL} {name}={driver}-*{subnet_manager}" for name in names)
    return Fault(brief, evidence, cause, f"{install} && {start}", reboots=True)


def fabric_restart_fault(_: Host, facts: Facts) -> Fault | None:
    if not (starts := _values(facts, "fabric-starts")):
        return None
    return Fault(
        "Fabric Manager was restarted: NCCL may fail with three or more GPUs",
        f"nvidia-fabricmanager.service has started {starts[0]} times since the boot",
        "after its restart the GPUs need a reset, which a reboot does",
        reboots=True,
    )


def next_kernel_fault(_: Host, facts: Facts) -> Fault | None:
    for kernel in _values(facts, "kernel"):
        brief = f"after the next boot there are no GPUs: Linux {kernel} has no module nvidia"
        cause = "DKMS has not built it, or the held package with the modules is behind (`hosts patch` updates it)"
        return Fault(brief, f"/lib/modules/{kernel}/modules.dep", cause, _HEADERS.format(kernel))
    return None


def cdi_fault(_: Host, facts: Facts) -> Fault | None:
    if not (stale := _values(facts, "stale")):
        return None
    cause = "the driver was changed or loaded again after the device plugin had started"
    return Fault("the CDI file is out of date: new pods with a GPU fail", "\n".join(stale[:4]), cause, RESTART_PLUGIN)


def uvm_fault(_: Host, facts: Facts) -> Fault | None:
    if not (files := _values(facts, "without-uvm")):
        return None
    return Fault(
        "pods do not get /dev/nvidia-uvm: nvidia-smi works in them, and CUDA does not",
        f"{files[0]} does not name it",
        "the device plugin adds it only if it exists when the plugin starts",
        f"nvidia-ctk system create-device-nodes --control-devices --load-kernel-modules && {RESTART_PLUGIN}",
    )


def xid_fault(_: Host, facts: Facts) -> Fault | None:
    lines = [line for line in _values(facts, "xid") if _NEEDS_RESET.search(line)]
    return (
        Fault("a GPU needs a reset", "\n".join(lines[-3:]), "the driver has reported this Xid", reboots=True)
        if lines
        else None
    )


def plugin_fault(host: Host, facts: Facts) -> Fault | None:
    there, usable = _count(host, facts, "capacity"), _count(host, facts, "allocatable")
    if there is None or (there and usable == there):
        return None
    evidence = f"{resource_of(host)}: capacity {there}, allocatable {usable}"
    if usable or (there and _values(facts, "xid")):
        cause = "it does so after an Xid, and takes that back only when it is restarted"
        return Fault("the device plugin has marked a GPU as unhealthy", evidence, cause, RESTART_PLUGIN)
    cause = "the device plugin does not run, or has marked all GPUs as unhealthy"
    return Fault(
        "Kubernetes can use no GPU",
        evidence,
        cause,
        "tail -n 20 /var/log/pods/kube-system_nvidia-device-plugin*/*/*.log",
    )
