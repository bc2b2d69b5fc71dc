"""The run lock: one run at a time changes a platform. It is held on a majority of the masters and ends with the run."""

from __future__ import annotations

import getpass
import os
import shlex
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from mlops_infra.core import IF_SLOW, Facts, scaled, to_bytes
from mlops_infra.engine.connect import Connections, in_threads
from mlops_infra.engine.errors import LockBusy, NoMajority
from mlops_infra.engine.protocol.observe import OBSERVE_COMMAND
from mlops_infra.engine.protocol.wire import LockObservation, Wire, observe_deadline
from mlops_infra.engine.quorum import majority
from mlops_infra.errors import InfraError
from mlops_infra.transport.errors import TimedOut, TransportError, oversized_answer
from mlops_infra.transport.session import ANSWER_LIMIT, Held

__all__ = ["HOLD_COMMAND", "Holder", "RunLock", "compile_holder", "this_holder"]

LOCK_DIRECTORY = "/run/mlops-infra"
HEARTBEAT = 10.0
SILENCE = 30
"""Seconds without a heartbeat after which a host releases the lock. sshd keeps a lost client for two hours."""
ANSWER = 20.0
_MARK = "mlops-infra-lock"

HOLD_COMMAND = 'umask 077; read -r n m; s=$(head -c "$n"); eval "$s"'
"""Reads the lengths of the lock script and of the observe script, then reads and runs the lock script.

It is not `sh -s`, because a shell may read ahead from a pipe, and would consume the observe script.
"""


@dataclass(frozen=True, slots=True)
class Holder:
    """The user, workstation and start time of the run that holds a lock."""

    who: str
    origin: str
    since: str
    run_id: str

    def line(self) -> str:
        text = f"{self.who} on {self.origin} since {self.since} (run {self.run_id})"
        return "".join(c if c.isprintable() else "?" for c in text)


def this_holder(run_id: str) -> Holder:
    since = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime())
    try:
        who = os.environ.get("SUDO_USER") or getpass.getuser()
    except KeyError, OSError:
        who = f"uid {os.getuid()}"
    return Holder(who, f"{socket.gethostname()} pid {os.getpid()}", since, run_id)


def compile_holder(holder: Holder, observe: bytes, *, directory: str = LOCK_DIRECTORY, silence: int = SILENCE) -> bytes:
    """The standard input of HOLD_COMMAND: take the lock, observe, then hold the lock while heartbeats arrive.

    Descriptor 9 is closed for every child process, so that the lock ends with the shell itself.
    """
    lock = shlex.quote(f"{directory}/run.lock")
    script = f"""
mkdir -p {shlex.quote(directory)} || {{ echo "{_MARK} failed"; exit 73; }}
exec 9>>{lock}
if ! flock -n 9; then
    printf '{_MARK} busy '; head -n 1 {lock}; echo
    exit 75
fi
printf '%s\\n' {shlex.quote(holder.line())} >{lock}
echo "{_MARK} held"
if [ "$m" -gt 0 ]; then head -c "$m" | ( {OBSERVE_COMMAND} ) 2>/dev/null 9>&-; fi
echo; echo "{_MARK} observed"
while timeout {scaled(silence)} sh -c 'IFS= read -r beat' 9>&-; do :; done
: >{lock}
""".encode()
    return f"{len(script)} {len(observe)}\n".encode() + script + observe


class RunLock:
    """Holds the lock on several hosts through open channels. `lost` is called when the majority is lost."""

    def __init__(
        self,
        connections: Connections,
        wire: Wire,
        holder: Holder,
        lost: Callable[[str], None],
        *,
        heartbeat: float = HEARTBEAT,
    ) -> None:
        self._connections = connections
        self._wire = wire
        self._heartbeat = heartbeat
        self._holder = holder
        self.lost = lost
        self.since = 0.0
        """When it was last taken, by `time.monotonic`: another run may have changed what was observed before."""
        self._wanted: Sequence[str] = ()
        self._of = 0
        self._held: dict[str, Held] = {}
        self._stop = threading.Event()
        self._thread: threading.Thread | None = None

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(self._held)

    def acquire(
        self, hosts: Sequence[str], *, of: int, observations: Mapping[str, LockObservation]
    ) -> Mapping[str, Facts]:
        """Lock `hosts`, and return what each of them observed after that. A majority of `of` hosts is required.

        The first host that responds, in this order, decides between two runs; the others are locked in parallel.
        Raises LockBusy if another run holds a lock, and NoMajority if too few hosts can be locked; all locks are
        released then.
        """
        self._wanted, self._of = hosts, of
        failed: dict[str, TransportError] = {}
        facts: dict[str, Facts] = {}

        def take(host: str) -> None:
            try:
                self._take(host, observations.get(host))
            except TransportError as error:
                failed[host] = error

        def observe(host: str) -> None:
            try:
                facts[host] = self._read_observation(host, observations[host])
            except TransportError as error:
                failed[host] = error
                self._held.pop(host).close()

        try:
            rest = iter(hosts)
            while not self._held and (first := next(rest, None)) is not None:
                take(first)
            in_threads(take, rest)
            self.check_majority(failed)
            in_threads(observe, [h for h in hosts if h in self._held and h in observations])
            self.check_majority(failed)
        except BaseException:
            self.release()
            raise
        self.since = time.monotonic()
        self._thread = threading.Thread(target=self._beat, name="heartbeat", daemon=True)
        self._thread.start()
        return facts

    def renew(self) -> None:
        """Locks the hosts again that have lost the lock in a reboot. Raises NoMajority."""
        failed: dict[str, InfraError] = {}
        for host in self._wanted:
            if host not in self._held or not self._held[host].alive():
                self._held.pop(host, None)
                try:
                    self._connections.reconnect(host, attempts=2)
                    self._take(host, None)
                    self.since = time.monotonic()
                except (TransportError, LockBusy) as error:
                    failed[host] = error
        self.check_majority(failed)

    def release(self) -> None:
        self._stop.set()
        if self._thread is not None:
            self._thread.join(timeout=5)
        for held in self._held.values():
            held.close()
        self._held.clear()

    # ------------------------------------------------------------------------------------------------------------

    def _take(self, host: str, wanted: LockObservation | None) -> None:
        observe = self._wire.observe_script(wanted) if wanted else b""
        held = self._connections.session(host).hold(HOLD_COMMAND, compile_holder(self._holder, observe))
        answer = held.line(ANSWER * self._connections.time_scale)
        if answer == f"{_MARK} held":
            self._held[host] = held
            return
        held.close()
        if answer is not None and answer.startswith(f"{_MARK} busy"):
            raise self._busy(host, answer.removeprefix(f"{_MARK} busy").strip())
        raise TimedOut(
            f"{host} does not respond to the request for the run lock",
            host=host,
            details=answer or "",
            cause="The host is very slow, or /run is not writable.",
            remedy=f"mlops-infra hosts exec --limit {host} -- ls -ld {LOCK_DIRECTORY}",
        )

    def _busy(self, host: str, who: str) -> LockBusy:
        silence = SILENCE * self._connections.time_scale
        return LockBusy(
            f"Another run is changing the platform: {who or 'unknown user'}",
            host=host,
            cause="Only one run may change a platform at a time. The lock ends with that run or with its connection.",
            remedy=f"Wait for it and run again. The lock of a run that was killed expires after {silence} s.",
        )

    def check_majority(self, failed: Mapping[str, InfraError]) -> None:
        """Raises NoMajority. `failed`: why hosts are not locked."""
        if len(self._held) < majority(self._of):
            errors = "; ".join(f"{host}: {error.brief}" for host, error in failed.items())
            raise NoMajority(
                f"Only {len(self._held)} of {self._of} hosts could be locked, {majority(self._of)} are needed",
                details=errors,
                cause="Without a majority, another run could change the platform at the same time.",
                remedy="Repair the missing masters (`mlops-infra hosts ping`), then run again.",
            )

    def _read_observation(self, host: str, wanted: LockObservation) -> Facts:
        held, lines, size = self._held[host], list[str](), 0
        until = time.monotonic() + observe_deadline(wanted.probes) * self._connections.time_scale
        while (line := held.line(max(0.0, until - time.monotonic()))) != f"{_MARK} observed":
            if line is None:
                raise TimedOut(
                    f"{host} does not respond in time", host=host, remedy=f"{IF_SLOW} Else: mlops-infra hosts ping"
                )
            lines.append(line)
            size += len(line)
            if size > ANSWER_LIMIT:
                raise oversized_answer(host, ANSWER_LIMIT)
        if lines and not lines[-1]:
            lines.pop()
        answer = "".join(f"{line}\n" for line in lines)
        return self._wire.read_observation(host, wanted, to_bytes(answer))

    def _beat(self) -> None:
        while not self._stop.wait(self._heartbeat):
            for host, held in list(self._held.items()):
                try:
                    alive = held.alive()
                    if alive:
                        held.send(b"\n")
                except TransportError:
                    alive = False
                if not alive:
                    if self._held.get(host) is held:  # `renew` may have replaced it
                        del self._held[host]
                    held.close()
            if len(self._held) < majority(self._of):
                self.lost(f"the run lock is held on only {len(self._held)} hosts, {majority(self._of)} are needed")
