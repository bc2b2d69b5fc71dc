"""`backup volumes`: every node saves its selected volumes, then old snapshots are removed."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from mlops_infra.app.platform import Platform
from mlops_infra.app.site.staleness import why_not_prune
from mlops_infra.app.volumes.restic import Line, Restic
from mlops_infra.errors import ExitCode, InfraError

__all__ = ["Saved", "save_volumes"]

_PATIENCE = 30
"""Seconds that nodes wait for the one that creates a repository."""


@dataclass(frozen=True, slots=True)
class Saved:
    """What the nodes reported."""

    lines: tuple[Line, ...]
    seconds: float

    def of(self, *words: str) -> list[Line]:
        return [line for line in self.lines if line.word in words]

    @property
    def exit_code(self) -> ExitCode:
        if not self.of("failed", "unreachable"):
            return ExitCode.DONE
        return ExitCode.PARTLY if self.of("saved") or not self.of("failed") else ExitCode.FAILED


def save_volumes(platform: Platform, report: Callable[[Line], None]) -> Saved:
    """On the nodes of `--limit`, or on all. Raises ConfigError if backups of volumes are off."""
    started, restic, limit = time.monotonic(), Restic(platform), platform.request.limit
    nodes = [host.name for host in platform.cluster.nodes if not limit or host.name in limit]
    # A master has responded a moment ago. A dead node would leave the others without a repository.
    with_record = [name for name in nodes if name in platform.record().members]
    keeper = next(iter((*with_record, *nodes)), "")
    lines = restic.run_all({n: ("save", "create" if n == keeper else str(_PATIENCE)) for n in nodes}, report)
    saved = [line for line in lines if line.word == "saved"]
    if saved and (why := why_not_prune(platform.context.site, platform.record())):
        lines.append(Line("", "kept", "", "", why))
    elif saved:
        with suppress(InfraError):
            lines += restic.first([saved[0].node], "prune", "0", *dict.fromkeys(line.place for line in saved))
    return Saved(tuple(lines), time.monotonic() - started)
