"""The `hosts` commands: check the connections, pin host keys, run a command on all hosts."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from enum import StrEnum
from shlex import join

from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import bastion_target, targets, transport_of
from mlops_infra.engine.connect import in_threads
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.transport import Target
from mlops_infra.transport.errors import HostKeyChanged, TransportError
from mlops_infra.transport.known_hosts import HostKey, read_known_hosts, same_fingerprint, write_known_hosts
from mlops_infra.transport.lines import LineSplitter
from mlops_infra.transport.privilege import KILL_AFTER
from mlops_infra.transport.session import Reply
from mlops_infra.transport.ssh import SshTransport

__all__ = [
    "KeyState",
    "Pinged",
    "Ran",
    "Shown",
    "changed_problem",
    "chosen",
    "exit_code",
    "pin",
    "ping",
    "run_everywhere",
    "show_keys",
    "transport_of",
]

PING_DEADLINE = 30.0
STOP_DEADLINE = KILL_AFTER + 5.0
"""Seconds that hosts get to confirm, after Ctrl-C, that the command has ended."""


@dataclass(frozen=True, slots=True)
class Pinged:
    """A test login. `way`: how commands become root (root, nopasswd, password). `problem`: why the login failed."""

    target: Target
    way: str = ""
    connect_ms: float = 0.0
    round_trip_ms: float = 0.0
    problem: InfraError | None = None


@dataclass(frozen=True, slots=True)
class Ran:
    """The result of a command on one host, or the reason why there is none."""

    target: Target
    reply: Reply | None = None
    problem: InfraError | None = None
    stopped: bool = False
    """The user stopped it (Ctrl-C) before it ended by itself."""

    @property
    def ok(self) -> bool:
        return self.reply is not None and self.reply.rc == 0


class KeyState(StrEnum):
    PINNED = "pinned"
    """It is the known key."""
    CONFIRMED = "confirmed"
    """It is new, and cluster.yaml or --fingerprint has its fingerprint."""
    NEW = "new"
    CHANGED = "changed"
    UNREACHABLE = "unreachable"


@dataclass(frozen=True, slots=True)
class Shown:
    """The host key that a host presents, compared with the pinned key."""

    target: Target
    state: KeyState
    key: HostKey | None = None
    expected: str = ""
    sure: bool = False
    """The user or cluster.yaml gave its fingerprint: no confirmation is needed."""
    problem: InfraError | None = None


def chosen(context: SiteContext, names: Iterable[str], *, bastion: bool = False) -> dict[str, Target]:
    """The targets of the named hosts, or of all hosts where `names` is empty. `bastion` adds the bastion as the first.

    Raises UsageError for a name that is not in cluster.yaml.
    """
    base = context.site.config.parent
    known = targets(context.cluster, base)
    jump = bastion_target(context.cluster.ssh, base)
    if bastion and jump is not None:
        known = {jump.name: jump, **known}
    wanted = list(dict.fromkeys(names))
    for name in wanted:
        if name not in known:
            raise UsageError(f"there is no host {name}", remedy=f"The hosts are {', '.join(known)}.")
    return {name: target for name, target in known.items() if not wanted or name in wanted}


def ping(transport: SshTransport, hosts: Mapping[str, Target]) -> list[Pinged]:
    """Log in to all hosts at once and become root. The result is in the order of cluster.yaml."""

    def one(target: Target) -> Pinged:
        started = time.monotonic()
        try:
            session = transport.connect(target)
            connected = time.monotonic()
            session.exchange("true", b"", deadline=PING_DEADLINE)
            ended = time.monotonic()
        except InfraError as error:
            return Pinged(target, problem=error)
        way = "password" if session.root_method == "ask" else session.root_method
        return Pinged(target, way, (connected - started) * 1000, (ended - connected) * 1000)

    return in_threads(one, hosts.values())


def run_everywhere(
    transport: SshTransport,
    hosts: Mapping[str, Target],
    words: Sequence[str],
    *,
    deadline: float,
    on_line: Callable[[str, str], None] | None = None,
    on_stop: Callable[[], None] | None = None,
) -> list[Ran]:
    """Run a command as root on all hosts at once. One word is sh text; several are a command and its arguments.

    With `on_line` the output is not kept: each line is passed on as it comes, with the name of its host. Ctrl-C and
    SIGTERM stop the command on all hosts (`on_stop` is called first); a second one does not wait for their answers.
    """
    command = words[0] if len(words) == 1 else join(words)
    cancel = threading.Event()

    def one(target: Target) -> Ran:
        try:
            session = transport.connect(target)
            if cancel.is_set():
                return Ran(target, stopped=True)
            splitter = LineSplitter()

            def pass_on(data: bytes) -> None:
                _pass_on(splitter.add(data), target.name, on_line)

            sink = pass_on if on_line else None
            reply = session.exchange(command, b"", deadline=deadline, sink=sink, cancel=cancel)
            if rest := splitter.take_rest():
                _pass_on([rest], target.name, on_line)
            return Ran(target, reply, stopped=cancel.is_set() and reply.rc != 0)
        except InfraError as error:
            return Ran(target, problem=error, stopped=cancel.is_set())

    if not hosts:
        return []
    pool = ThreadPoolExecutor(min(256, len(hosts)), thread_name_prefix="host")
    running = {target: pool.submit(one, target) for target in hosts.values()}
    try:
        with ended_by_sigterm():
            try:
                wait(running.values())
            except KeyboardInterrupt:
                cancel.set()
                if on_stop is not None:
                    on_stop()
                wait(running.values(), timeout=STOP_DEADLINE)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    return [_result(target, future) for target, future in running.items()]


def _pass_on(lines: Iterable[bytes], host: str, on_line: Callable[[str, str], None] | None) -> None:
    if on_line is not None:
        for line in lines:
            on_line(host, line.decode("utf-8", "replace"))


def _result(target: Target, future: Future[Ran]) -> Ran:
    if future.cancelled():
        return Ran(target, stopped=True)
    if future.done():
        return future.result()
    problem = TransportError(
        f"{target.name} does not confirm that the command has ended",
        host=target.name,
        cause="The host is slow or its network is down. The host stops the command when the connection is closed.",
        remedy=f"mlops-infra hosts exec --limit {target.name} -- ps -eo pid,lstart,args",
    )
    return Ran(target, problem=problem, stopped=True)


def show_keys(
    transport: SshTransport, context: SiteContext, hosts: Iterable[Target], given: Iterable[str]
) -> list[Shown]:
    """Read the key of each host, without logging in, and compare. `given`: fingerprints that the user has verified."""
    known = read_known_hosts(context.site.known_hosts)
    confirmed = tuple(given)

    def one(target: Target) -> Shown:
        pinned = known.get(target.key_name, ())
        try:
            key = transport.scan(target)
            if pinned and key not in pinned and key.kind not in {p.kind for p in pinned}:
                key = transport.scan(target, pinned[0].kind)
        except TransportError as error:
            return Shown(target, KeyState.UNREACHABLE, problem=error)
        return _compare(target, key, pinned, confirmed)

    return in_threads(one, hosts)


def _compare(target: Target, key: HostKey, pinned: Sequence[HostKey], confirmed: Sequence[str]) -> Shown:
    if target.host_key:
        if not same_fingerprint(target.host_key, key.fingerprint):
            return Shown(target, KeyState.CHANGED, key, f"{target.host_key} (cluster.yaml)")
        return Shown(target, KeyState.PINNED if key in pinned else KeyState.CONFIRMED, key, sure=True)
    if key in pinned:
        return Shown(target, KeyState.PINNED, key)
    sure = any(same_fingerprint(f, key.fingerprint) for f in confirmed)
    if pinned:
        return Shown(target, KeyState.CHANGED, key, pinned[0].fingerprint, sure)
    return Shown(target, KeyState.CONFIRMED if sure else KeyState.NEW, key, sure=sure)


def pin(context: SiteContext, shown: Iterable[Shown], *, replace_changed: bool = False) -> list[Shown]:
    """Write the keys to known_hosts and return those that were written.

    A changed key is written only with `replace_changed`, and never where cluster.yaml has another fingerprint.
    """
    path = context.site.known_hosts
    known: dict[str, tuple[HostKey, ...]] = read_known_hosts(path)
    written = []
    for one in shown:
        allowed = one.state in (KeyState.NEW, KeyState.CONFIRMED) or (
            one.state is KeyState.CHANGED and replace_changed and not one.target.host_key
        )
        if allowed and one.key is not None:
            known[one.target.key_name] = (one.key,)
            written.append(replace(one, state=KeyState.PINNED))
    if written:
        context.site.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_known_hosts(path, known)
    return written


def changed_problem(shown: Shown) -> HostKeyChanged:
    """The error for a changed key, with the command that accepts it."""
    from mlops_infra.transport.failures import changed_key  # imports paramiko

    assert shown.key is not None
    problem = changed_key(shown.target, shown.key, shown.expected)
    problem.exit_code = ExitCode.FAILED
    return problem


def exit_code(good: int, unreachable: int, total: int) -> ExitCode:
    """0: all hosts are good; 4: none could be reached; 3: some are good; 1: none is good, but some could be reached."""
    if good == total:
        return ExitCode.DONE
    if unreachable == total:
        return ExitCode.UNREACHABLE
    return ExitCode.PARTLY if good else ExitCode.FAILED
