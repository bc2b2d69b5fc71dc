"""The output of `ml collect`."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from mlops_infra.addons.ml.collect import Collected, Garbage
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import count_of
from mlops_infra.terminal.console import Style

__all__ = ["collected_shape", "collected_text", "garbage_text"]

_KINDS = {
    "runs": ("deleted run", ""),
    "models": ("deleted model", ""),
    "experiments": ("deleted experiment", ""),
    "code": ("object", " of code that no run refers to"),
    "versions": ("served version", " that no endpoint refers to"),
}


def garbage_text(planned: Garbage, style: Style) -> str:
    return "\n".join([f"{style.warn('This permanently deletes')}, in all workspaces:", *_lines(planned)])


def collected_text(done: Collected, style: Style) -> str:
    deleted = done.deleted
    lines = ["Nothing was deleted." if deleted.is_empty else f"Freed {style.strong(size_text(deleted.bytes))}:"]
    lines += _lines(deleted)
    if deleted.problems:
        lines += [f"{style.warn('Not collected')}: {problem}" for problem in deleted.problems]
        lines.append(
            "If a list is damaged, delete the runs whose tag mlops.code names it. Then: mlops-infra ml collect"
        )
    return "\n".join(lines)


def collected_shape(done: Collected) -> dict[str, Any]:
    amounts = {kind: asdict(amount) for kind, amount in done.deleted.amounts.items()}
    return {
        "deleted": amounts,
        "freed_bytes": done.deleted.bytes,
        "problems": list(done.deleted.problems),
        "restored": list(done.deleted.restored),
    }


def _lines(garbage: Garbage) -> list[str]:
    lines = []
    for kind, (noun, which) in _KINDS.items():
        if (amount := garbage.amounts[kind]).count:
            size = f" ({size_text(amount.bytes)})" if amount.bytes else ""
            lines.append(f"  {count_of(amount.count, noun)}{which}{size}")
    if garbage.restored:
        lines.append(
            f"Deleted runs and models that are still needed are restored instead: {', '.join(garbage.restored)}"
        )
    return lines
