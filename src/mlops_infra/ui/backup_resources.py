"""Text and JSON of saved objects, and of present objects that differ from them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from mlops_infra.app.backup.resources import Difference, SaveResult
from mlops_infra.app.restore.put_back import ObjectChanges, PutBackResult
from mlops_infra.common.sizes import size_text
from mlops_infra.terminal.console import Style, joined

__all__ = [
    "changes_text",
    "differences_shape",
    "differences_text",
    "put_back_shape",
    "put_back_text",
    "saved_shape",
    "saved_text",
]

_LINES = 40


def saved_text(done: SaveResult, style: Style) -> str:
    most = sorted(done.counts.items(), key=lambda item: -item[1])[:6]
    lines = [
        f"{style.good('saved')}      {done.path}  {size_text(done.size)}",
        f"objects    {done.objects} to apply again, {done.derived} created by controllers, of {len(done.counts)} kinds "
        f"({', '.join(f'{count} {kind}' for kind, count in most)} …)",
    ]
    lines += [f"{style.warn('missing:')} {name} could not be listed" for name in done.failed]
    return "\n".join(lines)


def saved_shape(done: SaveResult) -> dict[str, Any]:
    return {
        "file": str(done.path),
        "size": done.size,
        "objects": done.objects,
        "derived": done.derived,
        "kinds": dict(done.counts),
        "failed": list(done.failed),
    }


def differences_text(found: Sequence[Difference], style: Style, *, all_lines: bool = False) -> str:
    """For each object, the changes of putting it back."""
    lines: list[str] = []
    for one in found:
        word = style.good("create") if one.missing else style.warn("replace")
        lines.append(f"{word}  {one.kept.reference}")
        if not one.missing:
            shown = one.lines if all_lines else one.lines[:_LINES]
            lines += [f"    {line}" for line in shown]
            lines += [f"    … {len(one.lines) - len(shown)} more lines (-v)"] if len(shown) < len(one.lines) else []
    count = sum(one.missing for one in found)
    return joined([*lines, "", f"{count} to create, {len(found) - count} to replace"])


def differences_shape(found: Sequence[Difference]) -> list[dict[str, Any]]:
    return [
        {"object": str(one.kept.reference), "change": "create" if one.missing else "replace", "diff": list(one.lines)}
        for one in found
    ]


def changes_text(planned: ObjectChanges, style: Style, *, all_lines: bool = False) -> str:
    return differences_text(planned.differences, style, all_lines=all_lines)


def put_back_text(done: PutBackResult, style: Style) -> str:
    """How many objects were put back, and which still differ."""
    withheld = done.changes.withheld
    count = len(done.changes.differences) + len(withheld)
    if not count:
        return f"Nothing to put back: {done.changes.chosen} objects are unchanged."
    lines = [f"{count - len(done.left)} of {count} were put back."]
    if done.left:
        lines += ["still different:", differences_text(done.left, style)]
    if withheld:
        lines.append(
            f"The objects of grants were left out, because {', '.join(done.changes.silent)} cannot be asked whether "
            "they are revoked. Run this again when `mlops-infra backup copies` works, or give new grants."
        )
    return "\n".join(lines)


def put_back_shape(done: PutBackResult) -> dict[str, Any]:
    return {"changes": differences_shape(done.changes.differences), "left": differences_shape(done.left)}
