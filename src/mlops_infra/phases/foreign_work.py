"""The probe for the containers and GPU processes that do not belong to the platform, and what its answer says."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from typing import Any

from mlops_infra.core import UNKNOWN, Command, Facts
from mlops_infra.core.foreign_work import CONTAINERS, GPU_PROCESSES, Container, ForeignWork, GpuProcess
from mlops_infra.core.process_start import seconds_from_boot_to_start
from mlops_infra.render import render

__all__ = ["foreign_work_in", "foreign_work_of", "foreign_work_probe"]

# Of the environment only one variable leaves the host, because others may be secrets.
_INSPECT = (
    'docker {"id": {{json .ID}}, "name": {{json .Name}}, "image": {{json .Config.Image}}, '
    '"ports": {{json .NetworkSettings.Ports}}, "restart": {{json .HostConfig.RestartPolicy.Name}}, '
    '"runtime": {{json .HostConfig.Runtime}}, "privileged": {{json .HostConfig.Privileged}}, '
    '"requests": {{json .HostConfig.DeviceRequests}}, "devices": {{json .HostConfig.Devices}}, "visible": ['
    '{{range .Config.Env}}{{if eq (index (split . "=") 0) "NVIDIA_VISIBLE_DEVICES"}}{{json .}}, {{end}}{{end}}""]}'
)
_IN_CGROUP = re.compile(r"(docker|libpod|nerdctl)(?:-payload)?[-/]([0-9a-f]{64})|/lxc\.payload[./]([^/]+)")
_SERVICE = re.compile(r"/system\.slice/(?:[^/]+\.slice/)*([^/]+\.service)")
_GPU_DEVICE = re.compile(r"/dev/nvidia\d+")
_COMPUTES = re.compile(r"(\d+), (\S+)")


@cache
def foreign_work_probe() -> Command:
    script = render("hosts/foreign-work.sh.j2", inspect=_INSPECT, live_restore="{{.LiveRestoreEnabled}}")
    return Command("foreign-work", script, timeout=20)


def foreign_work_in(facts: Mapping[str, Facts]) -> tuple[ForeignWork, ...]:
    """That of the hosts which have some, or may have some."""
    found = (foreign_work_of(host, answers) for host, answers in facts.items())
    return tuple(work for work in found if not work.is_empty)


def foreign_work_of(host: str, facts: Facts) -> ForeignWork:
    """It is empty if the host was not asked, and unknown if the probe has failed."""
    if facts.answer(foreign_work_probe()) == UNKNOWN:
        return ForeignWork(host)
    unreadable = ForeignWork(host, unknown=(CONTAINERS, GPU_PROCESSES), traits=frozenset({"unread"}))
    answer = facts.value(foreign_work_probe())
    if answer is None or answer.rc != 0:
        return unreadable
    rows = [line.partition(" ") for line in answer.stdout.split("\n")]

    def values(key: str) -> list[str]:
        return [value for word, _, value in rows if word == key]

    traits = set(values("trait"))
    if any(cgroup.startswith("/docker/") for cgroup in values("cgroup")):
        traits.add("cgroupfs")
    try:
        containers = dict(filter(None, map(_in_cgroup, values("cgroup"))))
        containers |= dict(_inspected(line, values("gpu-file")) for line in values("docker"))
        starts = _starts(values("stat"), values("btime"))
        processes = tuple(_gpu_processes(values("open"), values("computes"), containers, starts))
    except ValueError, KeyError, TypeError:
        return unreadable
    # A privileged container has GPUs without asking for them.
    busy = {process.container for process in processes}
    listed = (replace(one, gpus=one.gpus or "devices") if one.name in busy else one for one in containers.values())
    by_name = tuple(sorted(listed, key=lambda one: one.name))
    in_services = frozenset(_in_services(values("cgroup")))
    return ForeignWork(host, by_name, processes, tuple(values("unknown")), frozenset(traits), in_services)


def _in_cgroup(cgroup: str) -> tuple[str, Container] | None:
    """The ID and the outermost container of a cgroup, unless that is inside of a pod."""
    found = _IN_CGROUP.search(cgroup)
    if found is None or "kubepods" in cgroup[: found.start()]:
        return None
    engine, id_, lxc_name = found.groups()
    if lxc_name:
        return lxc_name, Container(lxc_name, "lxc")
    if engine == "libpod":
        engine = "podman"
    elif engine == "docker" and "/user.slice/" in cgroup:
        engine = "rootless docker"
    return id_, Container(id_[:12], engine)


def _in_services(cgroups: Sequence[str]) -> Iterator[str]:
    """The names of Podman's containers that a system service runs. Only for others does conmon get its own scope."""
    for cgroup in cgroups:
        found = _in_cgroup(cgroup)
        if found is None or "/user.slice/" in cgroup:
            continue
        id_, container = found
        if container.engine == "podman" and not any(f"libpod-conmon-{id_}" in other for other in cgroups):
            yield container.name


def _inspected(line: str, gpu_files: Sequence[str]) -> tuple[str, Container]:
    """The ID and the container in a line of `docker inspect`."""
    fields = json.loads(line)
    ports = {f"{bound['HostPort']}->{port}" for port, all_ in (fields["ports"] or {}).items() for bound in all_ or ()}
    name = fields["name"].removeprefix("/")
    restart = fields["restart"] or "no"
    gpus = _gpus(fields, gpu_files)
    return fields["id"], Container(name, "docker", fields["image"], tuple(sorted(ports)), restart, gpus)


def _gpus(fields: Mapping[str, Any], gpu_files: Sequence[str]) -> str:
    """How a container has got its GPUs. systemd knows the devices that Docker has added, but not those of the hook.

    `gpu_files`: the host's device files that CUDA needs. The hook may have added any of them.
    """
    requests = fields["requests"] or ()
    cdi_names = [name for one in requests if one["Driver"] == "cdi" for name in one["DeviceIDs"] or ()]
    devices = {one["PathOnHost"] for one in fields["devices"] or ()}
    visible = fields["visible"][0].partition("=")[2]
    by_runtime = "nvidia" in fields["runtime"] and visible not in ("", "void", "none")
    by_option = any(one["Driver"] in ("", "nvidia") for one in requests)
    if not by_runtime and not by_option:
        by_cdi = any(name.startswith("nvidia.com/") for name in cdi_names)
        return "devices" if by_cdi or any(map(_GPU_DEVICE.fullmatch, devices)) else ""
    if fields["privileged"] or visible.startswith("nvidia.com/") or "nvidia.com/gpu=all" in cdi_names:
        return "devices"
    if gpu_files and devices.issuperset(gpu_files):
        return "devices"
    return "hook"


def _starts(stats: Sequence[str], boot_times: Sequence[str]) -> dict[str, str]:
    """When each process started, by PID. `boot_times` has the host's in seconds since 1970, if that could be read."""
    starts = {}
    for stat in stats:
        after_boot = seconds_from_boot_to_start(stat)
        if boot_times and after_boot is not None:
            started = datetime.fromtimestamp(int(boot_times[0]) + after_boot, UTC)
            starts[stat.partition(" ")[0]] = f"{started:%Y-%m-%dT%H:%MZ}"
    return starts


def _gpu_processes(
    holders: Sequence[str], computing: Sequence[str], containers: Mapping[str, Container], starts: Mapping[str, str]
) -> Iterator[GpuProcess]:
    """Those that compute on a GPU. If nvidia-smi did not say which, all that have one open."""
    has_answered = bool(computing) and all(_COMPUTES.fullmatch(line) for line in computing if line)
    uuids = [found.groups() for line in computing if (found := _COMPUTES.fullmatch(line))]
    processes = set()
    for line in holders:
        pid, device, user, cgroup, program = line.split("\t", 4)
        inside = _in_cgroup(cgroup)
        container = containers[inside[0]].name if inside and inside[0] in containers else ""
        in_service = _SERVICE.search(cgroup)
        service = in_service[1] if in_service else ""
        gpus = [uuid for owner, uuid in uuids if owner == pid] if has_answered else [device]
        processes |= {GpuProcess(int(pid), user, program, gpu, container, service, starts.get(pid, "")) for gpu in gpus}
    yield from sorted(processes, key=lambda one: (one.pid, one.gpu))
