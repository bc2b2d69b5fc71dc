"""Prints diagnoses: the most urgent finding first, its consequences below it."""

from __future__ import annotations

import re
import sys
import textwrap
from collections.abc import Sequence

from mlops_infra.app.doctor.fix import Repairs
from mlops_infra.app.doctor.history import Comparison
from mlops_infra.common.text import count_of
from mlops_infra.doctor.check import Check, Severity
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis
from mlops_infra.terminal.console import Style, joined, lines_of, one_line

__all__ = ["comparison_text", "diagnosis_text", "explanation_text", "repairs_text"]

_SHOWN = 6
"""Consequences shown below a finding, unless -v is given."""
_WIDE = 110
_COMMAND = re.compile(r"mlops-infra .*?(?=, then |   #|$)")
_NO_BREAK = "\N{NO-BREAK SPACE}"


def diagnosis_text(found: Diagnosis, style: Style, *, all_lines: bool = False) -> str:
    lines: list[str] = []
    for number, one in enumerate(found.findings, start=1):
        lines += [*_finding(number, one, style, all_lines=all_lines), ""]
    if found.findings and found.just_started:
        started = f"{', '.join(found.just_started)} booted in the last minutes, so pods may still be starting."
        lines += [f"{style.note('note:')} {started} Run the doctor again in a few minutes.", ""]
    if found.advice:
        lines += [style.dim("advice:"), *_advice(found.advice, style), ""]
    if all_lines and found.skipped:
        lines += [style.dim(f"skipped: {s.check} {s.host}".rstrip() + f": {s.reason}") for s in found.skipped]
        lines.append("")
    return joined([*lines, _closing(found, style)])


def comparison_text(
    news: Comparison, found: Diagnosis, style: Style, *, whole: bool = True, all_lines: bool = False
) -> str:
    """What changed since the last diagnosis. `whole`: all checks ran on all hosts, so missing findings are fixed."""
    lines: list[str] = []
    for number, one in enumerate(news.new, start=1):
        lines += [*_finding(number, one, style, all_lines=all_lines), ""]
    gone = [f"  - {g.host + ': ' if g.host else ''}{g.brief} ({g.check})" for g in news.gone] if whole else []
    lines += [style.good("fixed:"), *gone, ""] if gone else []
    when = f"since {news.last:%Y-%m-%d %H:%M} UTC" if news.last else "(there is no earlier diagnosis)"
    count = count_of(len(news.new), "new finding") if news.new else "nothing new"
    known = f"; {count_of(news.known, 'finding')} as before (`mlops-infra doctor` shows all)" if news.known else ""
    silent = f"; not reachable: {', '.join(found.unreachable)}" if found.unreachable else ""
    return joined([*lines, f"{style.strong(count)} {when}{known}{silent}"])


def repairs_text(repairs: Repairs, style: Style) -> str:
    """What --fix will fix, and what the user has to fix."""
    lines = [f"{style.good('will be fixed:')} {_short(one)}" for one in repairs.fixes]
    for one in repairs.left:
        lines.append(f"{style.warn('fix by hand:')} {_short(one)}  {style.dim('do:')} {one.finding.remedy}")
    return joined([*lines, ""])


def _advice(advice: Sequence[Diagnosed], style: Style) -> list[str]:
    """One line each; the remedy goes to the next line if it does not fit. A terminal gets breaks between words."""
    width = max(len(one.check) for one in advice)
    indent = " " * (width + 4)
    room = (style.room or sys.maxsize) - len(indent)
    arrow = style.dim("→")
    lines = []
    for one in advice:
        brief = one.finding.brief
        remedy = one.finding.remedy
        if remedy and len(f"{brief}  → {remedy}") <= min(room, _WIDE - len(indent)):
            texts = [f"{brief}  {arrow} {remedy}"]
        else:
            texts = _wrapped(brief, room)
            # A line break would make two commands of one.
            whole = _COMMAND.sub(lambda command: command[0].replace(" ", _NO_BREAK), remedy)
            for number, text in enumerate(_wrapped(whole, room - 2)):
                texts.append(f"{' ' if number else arrow} {text.replace(_NO_BREAK, ' ')}")
        lines.append(f"  {style.note(one.check.ljust(width))}  {texts[0]}")
        lines += [indent + text for text in texts[1:]]
    return lines


def _wrapped(text: str, room: int) -> list[str]:
    return textwrap.wrap(one_line(text), max(room, 1), break_long_words=False, break_on_hyphens=False)


def _closing(found: Diagnosis, style: Style) -> str:
    asked = f"{count_of(found.asked, 'check')} on {count_of(found.hosts, 'host')} in {found.seconds:.1f} s"
    if found.skipped:
        asked += f", {len(found.skipped)} of them skipped"
    if found.findings:
        return f"{style.strong(count_of(len(found.findings), 'finding'))}; {asked}"
    return f"{style.good('healthy')}: no finding; {asked}"


def _finding(number: int, one: Diagnosed, style: Style, *, all_lines: bool) -> list[str]:
    mark = style.warn if one.severity is Severity.WARNING else style.bad
    where = f"{one.host}: " if one.host else ""
    finding = one.finding
    lines = [f"{number}. {mark(one.severity.word)} {style.strong(where + finding.brief)}  {style.dim(one.check)}"]
    # Evidence that the first line contains already is not repeated.
    lines += [f"     {line}" for line in finding.evidence.splitlines() if line.strip() and line not in finding.brief]
    lines += [f"   {style.dim('why:')} {finding.cause}"] if finding.cause else []
    lines += [f"   {style.dim('do:')}  {finding.remedy}"] if finding.remedy else []
    if one.follows:
        shown = one.follows if all_lines else one.follows[:_SHOWN]
        lines.append(f"   {style.dim('also caused by this:')}")
        lines += [f"     - {_short(follower)}" for follower in shown]
        rest = len(one.follows) - len(shown)
        lines += [f"     - and {rest} more (-v shows them)"] if rest else []
    return lines


def _short(one: Diagnosed) -> str:
    return f"{one.host + ': ' if one.host else ''}{one.finding.brief} ({one.check})"


def explanation_text(check: Check, checks: Sequence[Check], style: Style) -> str:
    """A check, its explanation, and the checks it depends on."""
    behind = [c.id for c in checks if check.id in c.depends_on]
    on = sorted(check.roles) if check.scope == "host" else ["the platform"]
    lines = [
        f"{style.strong(check.id)}  {check.title}",
        "",
        *lines_of(check.explanation),
        "",
        f"severity    {'advice' if check.advice else check.severity.word}",
        f"checked on  {', '.join(on)}",
    ]
    lines += [f"caused by   {', '.join(check.depends_on)}"] if check.depends_on else []
    lines += [f"explains    {', '.join(behind)}"] if behind else []
    return joined(lines)
