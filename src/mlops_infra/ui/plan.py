"""The plan as text: the changes by phase and hosts, each with its reason and a unified diff."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from mlops_infra.common.text import count_of
from mlops_infra.core import API, Change, HostProblem, Kind, Plan, PlannedOperation, PlannedStep
from mlops_infra.terminal.console import Style, joined, lines_of, one_line
from mlops_infra.ui.foreign_work import foreign_work_lines

__all__ = ["hosts_text", "overview_text", "plan_text", "problem_lines", "problems_text", "question_text", "summary"]

_SIGNS = {Kind.CREATE: "+", Kind.UPDATE: "~", Kind.REPLACE: "±", Kind.REMOVE: "-", Kind.RUN: "»"}
_DIFF_LINES = 14
_HOSTS_SHOWN = 8
_MANY_LINES = 40
"""A plan of more lines is summarized if it was confirmed in advance (`--yes`)."""
_TOO_MANY_TO_READ = 200


@dataclass(frozen=True, slots=True)
class _Row:
    """A change or operation without its host: equal rows of several hosts are shown once."""

    sign: str
    title: str
    reason: str
    diff: str = ""
    disruptive: bool = False


def plan_text(plan: Plan, style: Style, *, all_lines: bool = False) -> str:
    """The whole plan. Long diffs are cut unless `all_lines` is set."""
    lines: list[str] = []
    for phase, hosts, rows in _groups(plan):
        lines.append(f"{style.strong(phase)} {style.dim('·')} {hosts_text(hosts)}")
        width = min(max((len(row.title) for row in rows), default=0), 60)
        for row in rows:
            lines += _row_lines(row, style, width, all_lines=all_lines)
        lines.append("")
    lines += foreign_work_lines(plan.foreign_work, style)
    lines += problems_text(plan.problems, style)
    lines += [f"{style.note('note:')} {note}" for note in plan.notes]
    lines.append(summary(plan))
    return joined(lines)


def question_text(plan: Plan, style: Style) -> str:
    """For a plan that is about to be confirmed: a very long one names what it creates, but leaves out the content."""
    whole = plan_text(plan, style)
    if len(whole.splitlines()) <= _TOO_MANY_TO_READ:
        return whole
    steps = (replace(step, changes=tuple(map(_without_new_content, step.changes))) for step in plan.steps)
    shorter = plan_text(replace(plan, steps=tuple(steps)), style)
    if shorter == whole:
        return whole
    return joined([*shorter.splitlines(), "To see the content of what is new, use -v or `mlops-infra plan`."])


def _without_new_content(change: Change) -> Change:
    return replace(change, diff="") if change.kind is Kind.CREATE else change


def overview_text(plan: Plan, style: Style) -> str:
    """For plans that were confirmed in advance: a long plan is shown as one line per phase."""
    whole = plan_text(plan, style)
    if len(whole.splitlines()) <= _MANY_LINES:
        return whole
    rows = [_phase_row(phase, [s for s in plan.steps if s.id.phase == phase]) for phase in _phases(plan)]
    widths = [max(len(row[column]) for row in rows) for column in (0, 1)]
    lines = [f"{style.strong(a.ljust(widths[0]))}  {b.ljust(widths[1])}  {style.dim(c)}".rstrip() for a, b, c in rows]
    lines += ["", *foreign_work_lines(plan.foreign_work, style), *problems_text(plan.problems, style)]
    lines += [f"{style.note('note:')} {note}" for note in plan.notes]
    return joined([*lines, f"{summary(plan)} To see all changes, use -v or `mlops-infra plan`."])


def summary(plan: Plan) -> str:
    """One line: the number of changes, operations and hosts."""
    if plan.is_empty:
        problems = count_of(len(plan.problems), "problem")
        return f"Nothing to do, but see the {problems} above." if plan.problems else "Nothing to do."
    changes = sum(len(step.changes) for step in plan.steps)
    operations = sum(len(step.operations) for step in plan.steps)
    hosts = {step.id.host for step in plan.steps} - {API}
    disruptive = sum(1 for step in plan.steps for item in _items(step) if item.disruptive)
    parts = [count_of(changes, "change")] if changes else []
    parts += [count_of(operations, "operation")] if operations else []
    where = f" on {count_of(len(hosts), 'host')}" if hosts else " in the cluster"
    return f"Plan: {' and '.join(parts)}{where}{f', {disruptive} disruptive' if disruptive else ''}."


def hosts_text(hosts: Sequence[str]) -> str:
    """The names of the hosts; of many hosts the first ones and the number."""
    names = ["the Kubernetes API" if host == API else host for host in hosts]
    if len(names) <= _HOSTS_SHOWN:
        return " ".join(names)
    return f"{' '.join(names[: _HOSTS_SHOWN - 2])} … ({len(names)} hosts)"


def problems_text(problems: Sequence[HostProblem], style: Style) -> list[str]:
    """A problem that several hosts have is one entry with all their names."""
    grouped: dict[tuple[str, str, str], list[str]] = {}
    for problem in problems:
        grouped.setdefault((problem.brief, problem.cause, problem.remedy), []).append(problem.host)
    lines = []
    for (brief, cause, remedy), hosts in grouped.items():
        lines += problem_lines("problem:", hosts_text(hosts), (brief, "", cause, remedy), style)
    return lines


def problem_lines(kind: str, subject: str, message: Sequence[str], style: Style) -> list[str]:
    brief, details, cause, remedy = message
    lines = [f"{style.bad(kind)} {style.strong(subject)}: {brief}"]
    lines += [f"    {line}" for line in lines_of(details.strip())]
    lines += [f"  {style.dim('why:')} {cause}"] if cause else []
    lines += [f"  {style.dim('try:')} {remedy}"] if remedy else []
    return lines


def _phases(plan: Plan) -> Sequence[str]:
    return list(dict.fromkeys(step.id.phase for step in plan.steps))


def _phase_row(phase: str, steps: Sequence[PlannedStep]) -> tuple[str, str, str]:
    """The phase, the number of changes, the hosts."""
    counted = [(sum(len(s.changes) for s in steps), "change"), (sum(len(s.operations) for s in steps), "operation")]
    parts = [count_of(number, noun) for number, noun in counted if number]
    parts += ["disruptive"] if any(item.disruptive for s in steps for item in _items(s)) else []
    return phase, ", ".join(parts), hosts_text([s.id.host for s in steps])


def _items(step: PlannedStep) -> list[Change | PlannedOperation]:
    return [*step.changes, *step.operations]


def _groups(plan: Plan) -> Iterator[tuple[str, list[str], list[_Row]]]:
    """Phase, hosts, rows: within a phase, the rows of the same hosts are one group."""
    phases: dict[str, dict[_Row, list[str]]] = {}
    for step in plan.steps:
        rows = phases.setdefault(step.id.phase, {})
        for item in _items(step):
            hosts = rows.setdefault(_row(item), [])
            if step.id.host not in hosts:
                hosts.append(step.id.host)
    for phase, rows in phases.items():
        groups: dict[tuple[str, ...], list[_Row]] = {}
        for row, hosts in rows.items():
            groups.setdefault(tuple(hosts), []).append(row)
        for key, members in groups.items():
            yield phase, list(key), members


def _row(item: Change | PlannedOperation) -> _Row:
    if isinstance(item, PlannedOperation):
        return _Row("»", one_line(item.title), one_line(item.reason), disruptive=item.disruptive)
    diff = item.diff.strip("\n")
    return _Row(_SIGNS[item.kind], one_line(item.title), one_line(item.reason), diff, item.disruptive)


def _row_lines(row: _Row, style: Style, width: int, *, all_lines: bool) -> list[str]:
    mark = {"+": style.good, "-": style.bad}.get(row.sign, style.warn)
    warning = f"  {style.warn('disruptive')}" if row.disruptive else ""
    lines = [f"  {mark(row.sign)} {row.title.ljust(width)}  {style.dim(row.reason)}{warning}".rstrip()]
    diff = lines_of(row.diff)
    shown = diff if all_lines or len(diff) <= _DIFF_LINES + 2 else diff[:_DIFF_LINES]
    lines += [f"      {_coloured(line, style)}" for line in shown]
    if len(shown) < len(diff):
        lines.append(style.dim(f"      … {len(diff) - len(shown)} more lines (-v shows them)"))
    return lines


def _coloured(line: str, style: Style) -> str:
    if line.startswith(("+++", "---", "@@")):
        return style.dim(line)
    if line.startswith("+"):
        return style.good(line)
    return style.bad(line) if line.startswith("-") else line
