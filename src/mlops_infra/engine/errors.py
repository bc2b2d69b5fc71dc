"""Errors of a run, each with a cause and a command that helps."""

# ruff: noqa: N818  -- named for what happened

from __future__ import annotations

import re
from pathlib import Path

from mlops_infra.core import IF_SLOW
from mlops_infra.engine.protocol.batch import Frame
from mlops_infra.errors import InfraError

__all__ = [
    "ActionFailed",
    "InDoubt",
    "LockBusy",
    "LockedOut",
    "NoMajority",
    "OperationUnclear",
    "PlanMoved",
    "QuorumAtRisk",
    "SelectionRefused",
    "VerifyFailed",
    "action_failed",
]

_LATE = re.compile(r"is not healthy after|context deadline exceeded|timed out waiting for the condition")
"""How kubeadm and kubectl report that their own time limit has passed."""


class ActionFailed(InfraError):
    """A command of a batch failed; the following ones did not run."""


class InDoubt(InfraError):
    """The connection broke after a batch was sent, and the host has not responded since."""


class VerifyFailed(InfraError):
    """All commands succeeded, but the host is not as declared."""


class OperationUnclear(InfraError):
    """It is unknown whether an operation is done, so it is not safe to run it."""


class LockBusy(InfraError):
    """Another run is changing this platform."""


class LockedOut(InfraError):
    """The host rejects new connections since a change of this run. The run's own connection still works."""


class NoMajority(InfraError):
    """Too few masters can be locked to exclude another run."""


class QuorumAtRisk(InfraError):
    """A disruptive step would leave etcd without a majority of its members."""


class PlanMoved(InfraError):
    """The platform has changed since the plan was made."""


class SelectionRefused(InfraError):
    """A selected step needs another one that is neither selected nor done."""


def action_failed(failed: Frame, host: str, details: str, journal: Path) -> ActionFailed:
    """The error for an action or operation that failed. `journal`: the directory of the run."""
    is_late = failed.rc in (124, 137) or _LATE.search(details) is not None
    where = f"The full output is in {journal / 'output.log'}."
    return ActionFailed(
        f"{failed.title}: {'timed out' if is_late else f'exit status {failed.rc}'}",
        host=host,
        details=details,
        remedy=f"{IF_SLOW} {where}" if is_late else where,
    )
