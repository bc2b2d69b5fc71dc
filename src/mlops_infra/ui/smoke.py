"""Text and JSON of a smoke test: a table, then each failure with its likely cause and the next command."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.app.smoke.basic_checks import Result, SmokeCheck
from mlops_infra.terminal.console import Style, joined

__all__ = ["smoke_shape", "smoke_text"]


def smoke_text(done: SmokeResult, style: Style) -> str:
    width = max((len(c.title) for c in done.checks), default=0)
    lines = [_line(check, width, style) for check in done.checks]
    for check in done.checks:
        if check.result is Result.FAILED:
            lines += ["", f"{style.bad('failed:')} {style.strong(check.title)}"]
            lines += [f"    {line}" for line in check.details.splitlines()]
            lines += [f"  {style.dim('why:')} {check.cause}"] if check.cause else []
            lines += [f"  {style.dim('try:')} {check.remedy}"] if check.remedy else []
    lines += [f"{style.note('note:')} {note}" for note in done.notes]
    if done.not_cleaned:
        lines.append(f"{style.warn('left behind:')} {done.not_cleaned}")
    count = {r: sum(1 for c in done.checks if c.result is r) for r in Result}
    counts = [f"{count[r]} {r}" for r in Result if count[r]]
    return joined([*lines, f"Smoke test: {', '.join(counts)}, in {done.seconds:.1f} s."])


def _line(check: SmokeCheck, width: int, style: Style) -> str:
    word = {Result.OK: style.good("ok     "), Result.FAILED: style.bad("FAILED "), Result.SKIPPED: style.dim("skipped")}
    rest = check.details if check.result is not Result.FAILED else ""
    took = f"{check.seconds:5.1f} s" if check.result is not Result.SKIPPED else "       "
    source = f"from {check.source}" if check.source else ""
    more = "; ".join(text for text in (source, rest) if text)
    return f"{word[check.result]}  {check.title.ljust(width)}  {took}  {more}".rstrip()


def smoke_shape(done: SmokeResult) -> dict[str, Any]:
    return {
        "ok": done.ok,
        "namespace": done.namespace,
        "seconds": done.seconds,
        "checks": [{**asdict(check), "seconds": round(check.seconds, 3)} for check in done.checks],
        "notes": list(done.notes),
        "left_behind": done.not_cleaned,
    }
