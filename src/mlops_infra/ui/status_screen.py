"""The whole platform on one screen."""

from __future__ import annotations

from dataclasses import replace

from mlops_infra.app.report.overview import HostUpdates, Overview, Workload
from mlops_infra.app.report.part_status import PartStatus
from mlops_infra.common.durations import age_text
from mlops_infra.common.text import count_of
from mlops_infra.doctor.check import Severity
from mlops_infra.model.checks.destination import NO_DESTINATION
from mlops_infra.terminal.console import Style, one_line, table
from mlops_infra.ui.plan import hosts_text
from mlops_infra.ui.report import status_text

__all__ = ["part_text", "screen_text", "watched_text"]

_SHOWN = 5
_SOON_DAYS = 45


def screen_text(overview: Overview, style: Style) -> str:
    """The parts, the findings, the notes. Hosts that do not respond are among the findings."""
    found = {one.finding.brief for one in overview.diagnosis.findings}
    notes = [f"{style.note('note:')} {note}" for note in overview.status.notes if note not in found]
    below = [*_findings(overview, style), *([""] if notes else []), *notes]
    parts = replace(overview.status, problems=(), notes=())
    lines = [status_text(parts, style, ("nodes", "lb", "etcd")), ""]
    lines += [f"add-ons    {', '.join(_addon(a, style) for a in overview.addons)}"]
    for own in overview.lines.values():
        lines += [f"{'' if number else own.label:11}{line}" for number, line in enumerate(own.lines)]
        lines += ["", *table(own.table, style), ""] if own.table else []
    lines += [f"expiry     {_certificate(overview, style)}", f"backup     {_backup(overview, style, below)}"]
    lines += [f"{'' if n else 'updates':11}{line}" for n, line in enumerate(_updates(overview.updates, style))]
    lines += [status_text(parts, style, ("access",))]
    return "\n".join([*lines, "", *below])


def part_text(found: PartStatus, style: Style) -> str:
    """One part: its workloads, its pending changes, and the findings of the platform."""
    overview, plan = found.overview, f"`mlops-infra plan --only {found.name}`"
    below = _findings(overview, style)
    lines = [_addon(one, style) for one in overview.addons]
    lines += [line for own in overview.lines.values() for line in own.lines]
    lines += _updates(overview.updates, style) if found.name == "hosts" else []
    lines += [f"last backup: {_backup(overview, style, below)}"] if found.name == "backup" else []
    lines += [] if found.is_on else [f"cluster.yaml does not enable {found.name}."]
    if found.changes is None:
        lines.append(style.warn("It is unknown whether changes are pending (`mlops-infra plan` says why)."))
    elif found.changes:
        lines.append(style.warn(f"{count_of(found.changes, 'change')} pending in this part and what it needs ({plan})"))
    else:
        lines.append("No changes are pending.")
    return "\n".join([*lines, "", "The whole platform:", *below])


def watched_text(overview: Overview, style: Style, interval: float) -> str:
    """The same below a line with the time and the interval."""
    head = f"{overview.at:%Y-%m-%d %H:%M:%S} UTC, every {interval:g} s, stop with Ctrl-C"
    return f"{style.dim(head)}\n{screen_text(overview, style)}"


def _addon(addon: Workload, style: Style) -> str:
    if not addon.known:
        return f"{addon.name} unknown"
    if addon.wanted is None:
        return style.dim(f"{addon.name} not installed")
    name = f"{addon.name} {addon.version}".strip()
    if not addon.wanted and not addon.needs_pods:
        return name
    text = f"{name} {addon.ready}/{addon.wanted}"
    return text if addon.ready == addon.wanted and addon.wanted else style.bad(text)


def _certificate(overview: Overview, style: Style) -> str:
    first = overview.certificate
    if first is None or first.end is None:
        return "unknown"
    days = (first.end - overview.at).days
    text = f"first: {first.path} on {first.host}, in {count_of(days, 'day')}"
    return style.bad(text) if days < 0 else style.warn(text) if days < _SOON_DAYS else text


def _backup(overview: Overview, style: Style, below: list[str]) -> str:
    """The last backup, and that a destination is missing unless a finding or a note `below` says so."""
    settings = overview.backup_settings
    if overview.backup is not None:
        last = f"{age_text((overview.at - overview.backup).total_seconds())} ago: {overview.backup_path}"
    elif settings.copies:
        last = style.warn("none yet (`mlops-infra backup etcd`)")
    else:
        last = style.warn("none yet")
    if settings.copies or any(NO_DESTINATION in line for line in below):
        return last
    if settings.nowhere:
        return f"{last}; no destination, as `backup.nowhere` declares"
    return f"{last}; {style.warn(NO_DESTINATION)}"


def _updates(hosts: tuple[HostUpdates, ...], style: Style) -> list[str]:
    groups = {
        style.warn("security updates"): [h.host for h in hosts if h.security],
        "other updates": [h.host for h in hosts if h.packages != h.security],
        style.warn("reboot required"): [h.host for h in hosts if h.reboot],
        "unknown, apt reports an error": [h.host for h in hosts if h.packages is None],
    }
    for host in hosts:
        for risk in host.risks:
            groups.setdefault(style.bad(f"do not reboot ({one_line(risk)})"), []).append(host.host)
    lines = [f"{what}: {hosts_text(names)}" for what, names in groups.items() if names]
    if not lines:
        return ["none in the package lists of the hosts" if hosts else "unknown"]
    return [*lines, "`mlops-infra hosts patch` shows and installs them"]


def _findings(overview: Overview, style: Style) -> list[str]:
    found = overview.diagnosis.findings
    advice = count_of(len(overview.diagnosis.advice), "piece") + " of advice"
    if not found:
        return [f"{style.good('healthy')}: no finding, {advice} (`mlops-infra doctor`)"]
    lines = [f"{style.strong(count_of(len(found), 'finding'))}, {advice} (`mlops-infra doctor` shows causes and fixes)"]
    # One line for the same finding on several hosts.
    grouped: dict[tuple[Severity, str], list[str]] = {}
    for one in found:
        grouped.setdefault((one.severity, one.finding.brief), []).extend([one.host] if one.host else [])
    for (severity, brief), hosts in list(grouped.items())[:_SHOWN]:
        mark = style.warn if severity is Severity.WARNING else style.bad
        lines.append(f"  {mark(severity.word)} {hosts_text(hosts) + ': ' if hosts else ''}{one_line(brief)}")
    return [*lines, *([f"  and {len(grouped) - _SHOWN} more"] if len(grouped) > _SHOWN else [])]
