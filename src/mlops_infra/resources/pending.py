"""Handlers that an interrupted batch had to run and did not."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Change, Command, CommandFact, Facts, Kind, Probe, Resource, Shell
from mlops_infra.resources.text import quote

__all__ = ["PENDING", "PENDING_DIR", "PendingHandlers", "pending_name"]

PENDING_DIR = "/var/lib/mlops-infra/pending"
"""A batch writes a handler to this directory when a change needs it, and removes it when it has run. So the next
observation finds a host that lost power, or where the batch failed, between a change and its restart."""
PENDING = Command("pending-handlers", f"ls {PENDING_DIR}\n", files=(f"{PENDING_DIR}/*",))


def pending_name(handler: str, order: int) -> str:
    """The file of a handler in PENDING_DIR. The same in every batch, so that a later success removes an older entry.
    Sorts in the order of handlers."""
    return f"{order:04d}-{re.sub(r'[^A-Za-z0-9._@-]', '_', handler)[:120]}"


@dataclass(frozen=True, slots=True)
class PendingHandlers:
    """No handler is left over.

    `others`: resources of the same host. A handler that a change of theirs notifies is left to that change: where a
    restart failed because of a wrong file, the right file must be written first.
    """

    deadline: int = 300
    others: tuple[Resource, ...] = field(default=(), repr=False, compare=False)

    id = "pending-handlers"
    title = "restarts left over from an earlier run"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({PENDING})

    def diff(self, facts: Facts) -> Change | None:
        fact = facts.answer(PENDING)
        names = fact.stdout.split() if isinstance(fact, CommandFact) else []
        if names:
            changes = [change for r in self.others if (change := r.diff(facts)) is not None]
            notified = {pending_name(h.id, h.order) for change in changes for h in change.notifies}
            names = [name for name in names if name not in notified]
        if not names:
            return None
        files = " ".join(quote(f"{PENDING_DIR}/{name}") for name in names)
        script = (
            f'for f in {files}; do\n  [ -f "$f" ] || continue\n'
            '  sh -eu "$f" || { echo "it failed again: $f (delete this file when it is no longer needed)"; exit 1; }\n'
            '  rm -f "$f"\ndone\n'
        )
        said = "\n".join(name.split("-", 1)[-1] for name in names)
        return Change(
            self.id,
            self.title,
            Kind.RUN,
            "an earlier run was interrupted before them",
            (Shell(self.title, script, self.deadline),),
            said,
        )
