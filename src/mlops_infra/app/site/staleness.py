"""Whether cluster.yaml is older than the one that was applied last."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby

from mlops_infra.app.site.difference import difference, keeps_changes
from mlops_infra.app.site.git_history import Version, is_shallow, versions
from mlops_infra.app.site.record import Record, digest_of
from mlops_infra.app.site.secrets import keep
from mlops_infra.common.text import first_lines
from mlops_infra.model.sections.timeouts import without_timeouts
from mlops_infra.model.site import Site
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Doubt", "doubt_about", "note_applied", "noted_as_applied", "stale_findings", "why_not_prune"]

_LINES = 30


@dataclass(frozen=True, slots=True)
class Doubt:
    """What speaks against a cluster.yaml. Unless `is_stale` it cannot be told."""

    why: str
    is_stale: bool


def note_applied(site: Site, *texts: str) -> None:
    """Notes that cluster.yaml here comes from these texts: a later edit is an edit of them."""
    keep(site, site.applied, json.dumps(list(dict.fromkeys(filter(None, texts)))) + "\n")


def stale_findings(site: Site, record: Record, *, overwrite: bool) -> Iterator[PreflightFinding]:
    if (doubt := doubt_about(site, record)) is None:
        return
    lines = difference(record.config, _on_disk(site))
    title = "From the masters' file to this one:"
    shown = tuple(first_lines(lines, _LINES))
    last = f"the masters have one that was applied {record.history[-1].by}"
    if doubt.is_stale and not overwrite:
        yield PreflightFinding(
            "",
            "refuse",
            f"{site.config.name} is stale: {last}",
            "\n    ".join((f"This file {doubt.why}. {title}", *shown)),
            "`git pull`, or `mlops-infra config pull` for the masters' file; `up --overwrite` applies this one instead",
        )
    else:
        yield PreflightFinding("", "warn", f"{site.config.name} {doubt.why}, and {last}. {title} {'; '.join(shown)}")


def why_not_prune(site: Site, record: Record) -> str:
    """Why a backup must not remove old ones by this file; empty if it may. Nobody is asked, so a doubt is enough."""
    if record.unread:
        return f"the record of the platform could not be read on {', '.join(record.unread)}"
    if not record.config and record.silent:
        return f"{site.config.name} cannot be compared with the applied one on {', '.join(record.silent)}"
    if (doubt := doubt_about(site, record)) is None:
        return ""
    verdict = "is stale" if doubt.is_stale else "may be stale"
    return f"{site.config.name} {verdict}: it {doubt.why} (`git pull`, or `mlops-infra config pull`)"


def doubt_about(site: Site, record: Record) -> Doubt | None:
    """Judges the file on disk. None: it is the applied one, or comes from it."""
    text, current = _on_disk(site), record.config
    if not current or text == current:
        return None
    applied = {entry.digest: entry for entry in record.history}
    same, noted = applied.get(digest_of(text)), noted_as_applied(site)
    if same is None and current in noted:
        return None
    commits = versions(site.config)
    base = next((one.text for one in commits if digest_of(one.text) in applied), None)
    is_committed = bool(commits) and commits[0].text == text
    follows = base == current or (base is not None and _has_all_of(commits, record))
    if same is not None:
        if is_committed and (follows or (is_shallow(site.config) and _is_later(commits[0], record))):
            return None
        # An edit that undoes the last one looks the same, unless git has the applied file in a later commit.
        is_undone = base == current or (
            current in noted
            and not (is_committed and any(one.text == current for one in versions(site.config, "--all")))
        )
        return Doubt(f"equals the earlier one that was applied {same.by}", is_stale=not is_undone)
    if follows:
        return None
    order = {entry.digest: place for place, entry in enumerate(record.history)}
    known = [one for one in (base, *noted) if one is not None and digest_of(one) in applied]
    if not known:
        return Doubt("may not come from the newest one", is_stale=False)
    origin = max(known, key=lambda one: order[digest_of(one)])
    if keeps_changes(origin, current, text):
        return None
    evidence = "git's history" if origin == base else "this workstation's last run"
    by = applied[digest_of(origin)].by
    return Doubt(f"was edited from the earlier one that was applied {by} ({evidence})", is_stale=True)


def _has_all_of(commits: Sequence[Version], record: Record) -> bool:
    """Whether the commits have the applied file as often as it was applied: after a revert, a checkout from before
    the revert has it too, but once less."""
    in_git = sum(text == record.config for text, _ in groupby(one.text for one in commits))
    return in_git >= sum(entry.digest == record.history[-1].digest for entry in record.history)


def _is_later(commit: Version, record: Record) -> bool:
    return "" < record.history[-1].time[:19] <= commit.time[:19]


def _on_disk(site: Site) -> str:
    return without_timeouts(site.config.read_text("utf-8"))


def noted_as_applied(site: Site) -> list[str]:
    with suppress(OSError, ValueError, TypeError):
        return [text for text in json.loads(site.applied.read_text("utf-8")) if isinstance(text, str)]
    return []
