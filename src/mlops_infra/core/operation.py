"""Operations: work that is done once and is not idempotent: kubeadm init, a join, the removal of a member."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from mlops_infra.common.secret import Secret
from mlops_infra.core.change import PutFile
from mlops_infra.core.facts import Facts
from mlops_infra.core.probe import Probe

__all__ = ["Input", "Inputs", "Operation", "OperationState", "OperationStatus", "Script"]

Inputs = Mapping[str, Secret]


class OperationState(StrEnum):
    DONE = "done"
    PENDING = "pending"
    BROKEN = "broken"
    """Partly done, and unsafe to repeat: `kubeadm init` or a join that left files behind. `reason` explains it."""
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class OperationStatus:
    """The state of an operation on its host, and the reason."""

    state: OperationState
    reason: str = ""
    remedy: str = ""
    in_progress: bool = False
    """PENDING, and a process on the host is executing it: the run waits for its end before it tries again."""
    brief: str = ""
    """BROKEN: what is wrong, where "incomplete" would be untrue."""


@dataclass(frozen=True, slots=True)
class Script:
    """The script of an operation: POSIX sh, run as root under `set -eu`, after its files are written.

    Files with secrets belong below /run (tmpfs), and a trap of the script should remove them.
    """

    text: str
    files: tuple[PutFile, ...] = ()


@dataclass(frozen=True, slots=True)
class Input:
    """Data that another host must provide first, e.g. a join token that a master creates.

    `script` runs there as root. Each `name=value` line that it prints is an input. It stays in memory as a Secret and
    is never written to a disk, the journal or a log.
    """

    host: str
    script: str
    deadline: int = 60


@dataclass(frozen=True, slots=True)
class Operation:
    """Work that is not idempotent by itself.

    `status` computes the state from the answers to `probes`. DONE skips the operation, BROKEN stops its host with the
    remedy. It runs detached on the host (`systemd-run`), so a broken connection does not interrupt it: the next
    connection finds its result in /run/mlops-infra/<batch>/, and without that result `status` decides again.
    """

    id: str
    title: str
    probes: frozenset[Probe[Any]]
    status: Callable[[Facts], OperationStatus]
    script: Callable[[Inputs], Script]
    inputs: tuple[Input, ...] = ()
    telling: Callable[[str], str] = str
    """Selects the lines of the script's output that tell why it failed. Default: all."""
    deadline: int = 600
    disruptive: bool = False
    is_transient: Callable[[str], bool] | None = None
    """Whether another attempt may help, by the telling lines. Only for a script that cleans up after an earlier one."""
    after_failure: Input | None = None
    """Runs on another host when the last attempt has failed: removes what would hinder other operations."""
