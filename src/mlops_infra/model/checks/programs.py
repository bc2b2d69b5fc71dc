"""Values that systemd, HAProxy, the kernel or Prometheus refuse, or with which the platform does not work."""

from __future__ import annotations

import re
from collections.abc import Iterator

from mlops_infra.model.checks.calendar import from_cron, is_calendar
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.loading.suggest import did_you_mean
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.units import milliseconds_of, seconds_of

__all__ = ["OUR_JOBS", "check_programs"]

OUR_JOBS = (
    "prometheus", "alertmanager", "grafana", "kube-state-metrics", "events", "apiserver", "kube-scheduler",
    "kube-controller-manager", "etcd", "kube-proxy", "coredns", "kubelet", "cadvisor", "node-exporter", "haproxy",
    "ingress", "metallb", "logging", "pods",
)  # fmt: skip
_LARGEST = 2**31 - 1
_TREES = ("abi", "crypto", "debug", "dev", "fs", "fscache", "kernel", "net", "sunrpc", "user", "vm")
"""The directories of /proc/sys."""
_TEXTS = re.compile(
    r"kernel\.(core_pattern|hostname|domainname|modprobe|hotplug|poweroff_cmd|.*cpumask|seccomp\..*|core_modes)"
    r"|net\.(core\.(default_qdisc|.*_(mask|bitmap)|netdev_rss_key)|mptcp\..*|sctp\..*|netfilter\.nf_log\..*)"
    r"|net\.ipv[46]\.(.*congestion_control|.*_(key|secret)|ip_local_reserved_ports)|vm\.numa_zonelist_order"
)
"""The settings in `fs`, `kernel`, `net` and `vm` whose values are not numbers."""
_NUMBERS = re.compile(r"(\s*(-?[0-9]+|0x[0-9a-fA-F]+)(?=\s|$))+\s*")
_SETTINGS = {
    "vm.swappiness": (0, 200), "vm.overcommit_memory": (0, 2), "vm.dirty_ratio": (0, 100),
    "vm.dirty_background_ratio": (0, 100), "vm.max_map_count": (0, _LARGEST), "net.core.somaxconn": (0, _LARGEST),
    "kernel.pid_max": (301, 2**22), "fs.inotify.max_user_watches": (0, _LARGEST),
}  # fmt: skip
"""The ranges that the kernel accepts (kernel/sysctl.c) for settings that are often changed."""
_NEEDED = ("net.ipv4.ip_forward", "net.bridge.bridge-nf-call-iptables")
_YEAR = seconds_of("1y")


def check_programs(cluster: Cluster) -> Iterator[ConfigFinding]:
    yield from _systemd(cluster)
    yield from _kernel(cluster)
    if haproxy_hosts(cluster):
        yield from _haproxy(cluster)
    if cluster.monitoring.enabled:
        yield from _prometheus(cluster)


def _systemd(cluster: Cluster) -> Iterator[ConfigFinding]:
    schedule, files = cluster.backup.schedule, cluster.containerd.max_open_files
    if not is_calendar(schedule.calendar):
        hint = "for instance `*-*-* 02:00:00` or `Sun 03:00`; try it with `systemd-analyze calendar`"
        if meant := from_cron(schedule.calendar):
            hint = f"this is the syntax of cron: write `{meant}`"
        message = f"systemd cannot read `{schedule.calendar}` as a time, so the timer would never run"
        yield ConfigFinding(("backup", "schedule", "calendar"), message, hint, warning=not schedule.enabled)
    if files is None and not cluster.versions.containerd.startswith("1."):
        hint = "set `containerd.max_open_files: 1048576`; containerd then restarts, and new pods get the limit"
        message = "with containerd 2 every pod can open only 1024 files, too few for data loaders and servers"
        yield ConfigFinding(("containerd", "max_open_files"), message, hint, warning=True)
    if files is not None and files < 1024:
        message = f"containerd and all containers could open only {max(files, 0)} files"
        yield ConfigFinding(("containerd", "max_open_files"), message, "write 1024 or more, or remove the line")


def _haproxy(cluster: Cluster) -> Iterator[ConfigFinding]:
    for name, text in cluster.lb.timeouts:
        keys: Keys = ("lb", "timeouts", name)
        if milliseconds_of(text) > _LARGEST:
            yield ConfigFinding(keys, f"HAProxy refuses `{text}`: its longest timeout is 24 days")
        elif milliseconds_of(text) == 0:
            yield ConfigFinding(keys, f"`{text}` turns this timeout of HAProxy off", warning=True)
    # It needs two files for each connection, and Linux allows a process 2^30 at the most.
    if cluster.lb.max_connections >= 2**29:
        message = f"HAProxy does not start with {cluster.lb.max_connections:,} connections"
        yield ConfigFinding(("lb", "max_connections"), message)


def _kernel(cluster: Cluster) -> Iterator[ConfigFinding]:
    for given, value in cluster.host.sysctls.items():
        keys: Keys = ("host", "sysctls", given)
        name = given.replace("/", ".")
        tree, (least, most) = name.partition(".")[0], _SETTINGS.get(name, (None, 0))
        if given in cluster.host.skip_sysctls:
            continue
        if tree not in _TREES:
            # Modules can add a directory.
            hint = did_you_mean(tree, _TREES)
            yield ConfigFinding(keys, f"the kernel has no settings `{tree}.…`", hint, warning=True, at_key=True)
        elif tree in ("fs", "kernel", "net", "vm") and not _TEXTS.fullmatch(name) and not _NUMBERS.fullmatch(value):
            is_clear = least is not None or re.fullmatch(r"|true|false|on|off|yes|no|[0-9][0-9.,_ e]*[kKMGi]*", value)
            message = f"`{name}` takes whole numbers, and the kernel refuses `{value}`"
            yield ConfigFinding(keys, message, "write digits only, and 1 or 0 for on and off", warning=not is_clear)
        elif least is not None and value.lstrip("-").isdecimal() and not least <= float(value) <= most:
            yield ConfigFinding(keys, f"the kernel accepts {least} to {most} for `{name}`")
        elif name in _NEEDED and value == "0" and cluster.network.is_ours:
            yield ConfigFinding(keys, f"pods cannot reach each other or Services without `{name}`", "remove it")


def _prometheus(cluster: Cluster) -> Iterator[ConfigFinding]:
    settings = cluster.monitoring
    if seconds_of(settings.prometheus.retention) > 290 * _YEAR:
        yield ConfigFinding(("monitoring", "prometheus", "retention"), "Prometheus accepts at most 290 years")
    if seconds_of(settings.prometheus.scrape_interval) > 120:
        message = "the built-in alerts and dashboards need two samples in five minutes, and would have none"
        yield ConfigFinding(("monitoring", "prometheus", "scrape_interval"), message, "write 2m or less", warning=True)
    names = [*OUR_JOBS]
    for index, job in enumerate(settings.scrape):
        if job.name in names:
            whose = "the platform has a job" if job.name in OUR_JOBS else "two jobs have the name"
            yield ConfigFinding(("monitoring", "scrape", index, "name"), f"{whose} `{job.name}`", "use another name")
        names.append(job.name)
    for index, receiver in enumerate(settings.receivers):
        if receiver.msteams and is_older(cluster.versions.alertmanager, "0.28"):
            message = f"Alertmanager {cluster.versions.alertmanager} cannot post to workflows of Teams"
            hint = "mlops-infra upgrade apply addons"
            yield ConfigFinding(("monitoring", "receivers", index, "msteams"), message, hint, at_key=True)
