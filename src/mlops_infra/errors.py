"""The errors that users see, and the exit codes of all commands (docs/reference/json.md)."""

from __future__ import annotations

from enum import IntEnum
from typing import ClassVar

__all__ = ["AbortedError", "ConfigError", "Declined", "ExitCode", "InfraError", "UnreachableError", "UsageError"]


class ExitCode(IntEnum):
    """The exit codes of all commands. If several apply, 4 has priority over 3, and 3 over 2."""

    DONE = 0
    FAILED = 1
    CHANGES = 2
    """Changes pending (`plan`) or findings (`doctor`)."""
    PARTLY = 3
    """Done on some hosts only."""
    UNREACHABLE = 4
    """Nothing could be reached."""
    CONFIG = 5
    USAGE = 64
    """Not 2, which Click uses: 2 means pending changes here."""
    TIMED_OUT = 75
    """`mlops wait` has given up, and the runs continue. Not 124, which a run has after its own time limit."""
    INTERRUPTED = 130


class InfraError(Exception):
    """An error for the user: what happened, on which host, the likely cause, and a command that fixes it.

    `ui.errors` composes the message from these fields.
    """

    exit_code: ExitCode = ExitCode.FAILED
    heading: ClassVar[str] = "error"

    def __init__(
        self,
        brief: str,
        *,
        host: str | None = None,
        details: str = "",
        cause: str = "",
        remedy: str = "",
        exit_code: ExitCode | None = None,
    ) -> None:
        super().__init__(brief)
        self.brief = brief
        self.host = host
        self.details = details
        self.cause = cause
        self.remedy = remedy
        if exit_code is not None:
            self.exit_code = exit_code


class ConfigError(InfraError):
    """cluster.yaml or another input file is wrong; nothing was changed."""

    exit_code = ExitCode.CONFIG


class UsageError(InfraError):
    """The command line is wrong."""

    exit_code = ExitCode.USAGE


class UnreachableError(InfraError):
    """No host, or no API server, responded."""

    exit_code = ExitCode.UNREACHABLE


class AbortedError(InfraError):
    """The person did not confirm a step. Unlike after `Declined`, earlier steps may have changed something."""

    heading = "aborted"


class Declined(Exception):  # noqa: N818 - not an error: a person's answer
    """The person did not confirm: nothing was changed."""
