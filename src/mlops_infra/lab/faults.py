"""Real faults in lab hosts, and their repair: power failure, unplugged cable, full disk, frozen host."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

from mlops_infra.core import Emit, Event, EventKind
from mlops_infra.lab import disk, host, lifecycle, network, state
from mlops_infra.lab.cgroup import Hierarchies, discover
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.fault_kinds import Fault
from mlops_infra.lab.gpu import report_xid
from mlops_infra.lab.host import Power
from mlops_infra.lab.state import current
from mlops_infra.lab.twin import TwinHost

__all__ = ["fail", "heal"]


def fail(fault: Fault, names: Sequence[str], config: Path | None, emit: Emit) -> None:
    """Causes a fault on hosts. Raises LabError for an unknown host, or if the fault is not possible."""
    with state.locked():
        lab = current(config)
        hierarchies = discover()
        for one in [lab.twin.host(name) for name in names]:
            if fault is Fault.GPU_XID:
                report_xid(one, lab.config)
            else:
                _cause(fault, one, hierarchies)
            emit(Event(time.time(), EventKind.NOTE, host=one.name, text=_WORDS[fault]))


_WORDS = {
    Fault.POWER: "powered off",
    Fault.CABLE: "cable unplugged",
    Fault.DISK_FULL: "disk full",
    Fault.FREEZE: "frozen",
    Fault.GPU_XID: "a GPU has reported Xid 79",
}


def _cause(fault: Fault, one: TwinHost, hierarchies: Hierarchies) -> None:
    running = host.leader(one.name, hierarchies) is not None
    if fault is Fault.POWER:
        tally = host.cut_power(one.name, hierarchies)
        if tally.processes:
            raise LabError(f"some of its processes could not be killed: {tally.processes}", host=one.name)
    elif fault is Fault.CABLE:
        network.set_cable(one, plugged=False)
    elif fault is Fault.DISK_FULL:
        disk.fill(one.name)
    elif not running or not hierarchies.freeze(one.name, frozen=True):
        cause = "it is powered off" if not running else "this machine has no freezer cgroup"
        raise LabError("it cannot be frozen", host=one.name, cause=cause)


def heal(names: Sequence[str], config: Path | None, emit: Emit) -> None:
    """Repairs all faults of the given hosts (default: all hosts): disk space, cable, freezer, and last power.

    A host that was off boots with its old disk. Returns when all hosts are running. Raises LabError if one does not
    start.
    """
    with state.locked():
        lab = current(config)
        hierarchies = discover()
        chosen = [lab.twin.host(name) for name in names] or list(lab.twin.hosts)
        for one in chosen:
            for text in _repair(one, hierarchies):
                emit(Event(time.time(), EventKind.NOTE, host=one.name, text=text))
        lifecycle.power_on(
            [one for one in chosen if host.leader(one.name, hierarchies) is None], lab, hierarchies, emit
        )


def _repair(one: TwinHost, hierarchies: Hierarchies) -> list[str]:
    done = []
    if disk.is_full(one.name):
        disk.free(one.name)
        done.append("disk has space again")
    if not network.cable_is_up(one) and network.namespace_exists(one.namespace):
        network.set_cable(one, plugged=True)
        done.append("cable plugged in")
    if host.status(one, hierarchies).power is Power.FROZEN:
        hierarchies.freeze(one.name, frozen=False)
        done.append("thawed")
    return done
