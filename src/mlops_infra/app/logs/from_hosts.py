"""`logs`: the log of a component or a pod from all its hosts. It works without an API server."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from shlex import quote
from typing import Literal

from mlops_infra.app.hosts import chosen, exit_code
from mlops_infra.app.site.context import SiteContext
from mlops_infra.common.durations import HOW_TO_WRITE, parse_duration
from mlops_infra.engine.connect import in_threads
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import roles_of
from mlops_infra.phases.addon.registry import addons
from mlops_infra.transport import Target, Transport

__all__ = [
    "SOURCES",
    "Line",
    "LogResult",
    "Source",
    "follow",
    "is_part",
    "parse_line",
    "parse_since",
    "parse_time",
    "read",
    "read_logs",
    "script_of",
    "source_of",
]

DEADLINE = 60.0
_ALL, _NODES, _MASTERS, _LBS = ("lb", "master", "worker"), ("master", "worker"), ("master",), ("lb",)


@dataclass(frozen=True, slots=True)
class Source:
    """Where a log is: in the journal of a systemd unit, or in the kubelet's log files of containers.

    `what`: the unit, or shell patterns like `namespace_pod*/container` below /var/log/pods.
    """

    kind: Literal["unit", "pods"]
    what: tuple[str, ...]
    roles: tuple[str, ...]


def _unit(name: str, roles: tuple[str, ...]) -> Source:
    return Source("unit", (name,), roles)


def _pods(*patterns: str, roles: tuple[str, ...] = _NODES) -> Source:
    return Source("pods", patterns, roles)


SOURCES: Mapping[str, Source] = {
    "kubelet": _unit("kubelet", _NODES),
    "containerd": _unit("containerd", _NODES),
    "haproxy": _unit("haproxy", _LBS),
    "keepalived": _unit("keepalived", _LBS),
    "approver": _unit("mlops-infra-approver", _MASTERS),
    "renewal": _unit("mlops-infra-renewal", _MASTERS),
    "sshd": _unit("ssh", _ALL),
    "etcd": _pods("kube-system_etcd-*/etcd", roles=_MASTERS),
    "apiserver": _pods("kube-system_kube-apiserver-*/kube-apiserver", roles=_MASTERS),
    "controller-manager": _pods("kube-system_kube-controller-manager-*/kube-controller-manager", roles=_MASTERS),
    "scheduler": _pods("kube-system_kube-scheduler-*/kube-scheduler", roles=_MASTERS),
    "kube-proxy": _pods("kube-system_kube-proxy-*/*"),
    "coredns": _pods("kube-system_coredns-*/*"),
    **{name: _pods(pattern) for addon in addons() for name, pattern in addon.logs.items()},
}
_ALIASES = {"lb": "haproxy", "api": "apiserver", "kube-apiserver": "apiserver", "dns": "coredns", "network": "flannel"}


@dataclass(frozen=True, slots=True)
class Line:
    """`source`: the unit, or pod and container. `at` is None for a line without a time."""

    host: str
    at: datetime | None
    source: str
    text: str


@dataclass(frozen=True, slots=True)
class LogResult:
    """The lines in the order of their times, unless they were reported as they came. `hosts`: how many were asked."""

    lines: Sequence[Line]
    errors: Sequence[InfraError]
    hosts: int

    @property
    def exit_code(self) -> ExitCode:
        return exit_code(self.hosts - len(self.errors), len(self.errors), self.hosts)


def read_logs(
    context: SiteContext,
    transport: Transport,
    source: Source,
    *,
    limit: Iterable[str],
    lines: int,
    since: timedelta | None,
    report: Callable[[Line], None] | None = None,
) -> LogResult:
    """The last `lines` of a log on each host that has it. With `report` the log is followed until Ctrl-C."""
    hosts = hosts_of(context.cluster, source, chosen(context, limit))
    script = script_of(source, lines=lines, since=since, following=report is not None)
    if report is not None:
        return LogResult((), follow(transport, hosts, script, report), len(hosts))
    return LogResult(*read(transport, hosts, script, since, datetime.now(UTC)), len(hosts))


def source_of(name: str) -> Source:
    """A component, or a pod by `name`, `namespace/name` or the start of one. Raises UsageError."""
    known = SOURCES.get(_ALIASES.get(name, name))
    if known is not None:
        return known
    if not re.fullmatch(r"([a-z0-9][a-z0-9.-]*/)?[a-z0-9][a-z0-9.-]*", name):
        raise UsageError(f"{name} is not a component and not a valid name of a pod", remedy=_remedy())
    space, _, pod = name.rpartition("/")
    return _pods(f"{space or '*'}_{pod}*/*")


def is_part(name: str) -> bool:
    """Whether this is a component and not a pod."""
    return _ALIASES.get(name, name) in SOURCES


def _remedy() -> str:
    return f"Components: {', '.join(SOURCES)}. Pods: POD or NAMESPACE/POD."


def parse_since(text: str) -> timedelta:
    """Returns a duration such as `30s`, `1h30m` or `1d`. Raises UsageError."""
    seconds = parse_duration(text.strip())
    if seconds is None or seconds >= timedelta.max.total_seconds():
        raise UsageError(f"--since {text}: not a duration", remedy=HOW_TO_WRITE)
    return timedelta(seconds=seconds)


def script_of(source: Source, *, lines: int, since: timedelta | None, following: bool) -> str:
    """A POSIX sh script that prints the last `lines` of each log; with `following` it runs until its stdin ends."""
    if source.kind == "unit":
        span = f" --since=-{int(since.total_seconds())}s" if since else ""
        command = f"journalctl -q --no-pager -o short-iso-precise -u {quote(source.what[0])} -n {lines}{span}"
        return _until_closed(f"{command} -f") if following else command
    # Unquoted, so that sh expands the patterns. `source_of` only accepts names that are safe without quotes.
    globs = " ".join(f"/var/log/pods/{pattern}/*.log" for pattern in source.what)
    last = "tail -v -F" if following else "tail -v"
    command = f"{last} -n {lines} $files"
    return (
        f"files=$(ls -t {globs} 2>/dev/null | awk '{{ d = $0; sub(/[^\\/]*$/, \"\", d); if (!seen[d]++) print }}')\n"
        f'[ -n "$files" ] || exit 0\n' + (_until_closed(command) if following else command)
    )


def _until_closed(command: str) -> str:
    return f"{command} 2>/dev/null &\np=$!\ncat >/dev/null\nkill $p\n"


class _Reader:
    """Parses the output of one host. `tail -v` prints a header with the file name before the lines of each file."""

    def __init__(self, host: str) -> None:
        self.host, self.source = host, ""

    def __call__(self, text: str) -> Line | None:
        if header := re.fullmatch(r"==> /var/log/pods/(.+) <==", text):
            self.source = _pod_of(header[1])
            return None
        return parse_line(self.host, self.source, text) if text.strip() else None


def _pod_of(path: str) -> str:
    """`kube-system/etcd-m1` from the path of a log file, with the container if its name is not in that of the pod."""
    directory, container, *_ = path.split("/")
    space, pod, *_ = directory.split("_")
    return f"{space}/{pod}" + ("" if pod.startswith(container) else f"/{container}")


_CRI = re.compile(r"(\S+) (?:stdout|stderr) [FP] (.*)")
_JOURNAL = re.compile(r"(\d{4}-\d\d-\d\dT\S+) \S+ ([^:\[]+)(?:\[\d+\])?: (.*)")


def parse_line(host: str, source: str, text: str) -> Line:
    """Parses a line of a container's log file (CRI format) or of journalctl."""
    if source and (found := _CRI.fullmatch(text)):
        return Line(host, parse_time(found[1]), source, found[2])
    if not source and (found := _JOURNAL.fullmatch(text)):
        return Line(host, parse_time(found[1]), found[2], found[3])
    return Line(host, None, source, text)


def parse_time(text: str) -> datetime | None:
    """A time as in logs, with up to nine digits of a second, in UTC; None for another text."""
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except ValueError:
        return None


def hosts_of(cluster: Cluster, source: Source, targets: Mapping[str, Target]) -> dict[str, Target]:
    """The hosts among `targets` that may have this log."""
    return {name: target for name, target in targets.items() if roles_of(cluster, name).intersection(source.roles)}


def read(
    transport: Transport, targets: Mapping[str, Target], script: str, since: timedelta | None, now: datetime
) -> tuple[list[Line], list[InfraError]]:
    """Reads the logs of all hosts in parallel. Returns the lines sorted by time, and the errors of hosts."""
    errors: list[InfraError] = []

    def one(target: Target) -> list[Line]:
        reader = _Reader(target.name)
        try:
            reply = transport.connect(target).exchange(script, b"", deadline=DEADLINE)
        except InfraError as error:
            errors.append(error)
            return []
        # Only at line feeds: after a carriage return in its log, a pod could otherwise forge lines of other components.
        return [line for text in reply.stdout.decode("utf-8", "replace").split("\n") if (line := reader(text))]

    found = [line for lines in in_threads(one, targets.values()) for line in lines]
    if since is not None:
        found = [line for line in found if line.at is None or line.at >= now - since]
    oldest = datetime.min.replace(tzinfo=UTC)
    return sorted(found, key=lambda line: line.at or oldest), errors


def follow(
    transport: Transport, targets: Mapping[str, Target], script: str, report: Callable[[Line], None]
) -> list[InfraError]:
    """Calls `report` with each new line of all hosts, until all scripts have ended or the user presses Ctrl-C."""
    errors: list[InfraError] = []
    lock, ended = threading.Lock(), threading.Event()

    def one(target: Target) -> None:
        reader = _Reader(target.name)
        try:
            with closing(transport.connect(target).hold(script, b"")) as held:
                while held.alive() and not ended.is_set():
                    text = held.line(0.5)
                    line = reader(text) if text is not None else None
                    if line is not None:
                        with lock:
                            report(line)
        except InfraError as error:
            errors.append(error)

    threads = [threading.Thread(target=one, args=(t,), daemon=True) for t in targets.values()]
    for thread in threads:
        thread.start()
    try:
        for thread in threads:
            while thread.is_alive():
                thread.join(0.5)
    except KeyboardInterrupt:
        ended.set()
        for thread in threads:
            thread.join(2.0)
        raise
    return errors
