"""Output of `lab`: progress, and a table of the hosts."""

from __future__ import annotations

import sys
import threading
import time
from typing import TYPE_CHECKING, TextIO

from mlops_infra.common.durations import duration_text
from mlops_infra.core import Activity, Emit, Event, EventKind
from mlops_infra.lab.host import HostStatus, Power
from mlops_infra.terminal.console import Style, columns, style_for, write, write_json
from mlops_infra.ui.mirror_progress import MirrorProgress

if TYPE_CHECKING:
    from mlops_infra.lab.status import LabStatus

__all__ = ["is_healthy", "progress", "show_status", "show_unknown_address", "table"]

_RELEASES = {"bookworm": "Debian 12", "trixie": "Debian 13"}


def progress(out: TextIO | None = None) -> Emit:
    """Prints each event as a line on standard error, with the seconds since the first one. The activities of a mirror
    are shown as its progress instead."""
    stream = out or sys.stderr
    style = style_for(stream)
    started: float | None = None
    lock = threading.RLock()

    def emit(event: Event) -> None:
        nonlocal started
        with lock:
            if started is None:
                started = event.at
            if isinstance(event, Activity):
                mirror.show(event)
                return
            where = f"{event.host}: " if event.host else ""
            mirror.hide()
            write(stream, f"{style.dim(f'{event.at - started:6.1f} s')}  {style.strong(where)}{event.text}\n")
            mirror.reveal()

    mirror = MirrorProgress(stream, lambda text: emit(Event(time.time(), EventKind.NOTE, host="mirror", text=text)))
    return emit


def is_healthy(status: LabStatus) -> bool:
    """Whether all hosts run without a fault or a failed systemd unit."""
    return all(_fault(host) == "" for host in status.hosts)


def _fault(host: HostStatus) -> str:
    if host.power is not Power.RUNNING:
        return "powered off" if host.power is Power.CUT else host.power.value
    faults = [] if host.cable else ["cable unplugged"]
    faults += ["disk full"] if host.disk_full else []
    faults += [] if host.system == "running" else [host.system or "does not respond"]
    return ", ".join(faults)


def show_status(status: LabStatus, *, as_json: bool, out: TextIO | None = None) -> None:
    stream = out or sys.stdout
    if as_json:
        write_json(stream, status.as_data())
        return
    style = style_for(stream)
    mirror = style.good("serving") if status.mirror else style.warn("not running")
    head = f"The lab of {status.config} ({status.name}); bridge {status.bridge}, mirror {mirror}\n"
    write(stream, head + table(status, style))


def show_unknown_address(domain: str) -> None:
    """The warning of `lab run` that the platform's names will not resolve."""
    label = style_for(sys.stderr).warn("warning:")
    text = f"the names below {domain} do not resolve, because the address of the ingress controller could not be read"
    write(sys.stderr, f"{label} {text} (`mlops-infra --lab doctor`)\n")


def table(status: LabStatus, style: Style) -> str:
    """A table with one line per host."""
    heads = ("HOST", "ADDRESS", "SYSTEM", "STATE", "MEMORY", "UPTIME")
    heading, *lines = columns([heads, *(_row(host, style) for host in status.hosts)])
    return "\n".join([style.dim(heading), *lines]) + "\n"


def _row(host: HostStatus, style: Style) -> tuple[str, ...]:
    memory = "" if host.memory is None else f"{host.memory / (1 << 20):.0f} MiB"
    uptime = "" if host.uptime is None else duration_text(host.uptime)
    release = _RELEASES.get(host.codename, host.codename)
    state = style.bad(_fault(host)) or style.good("running")
    return (host.name, host.address, release, state, memory, uptime)
