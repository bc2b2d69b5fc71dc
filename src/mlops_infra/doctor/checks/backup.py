"""Backups: how old the newest is, where copies are, and who can open them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import chain
from typing import Any

from mlops_infra.common.durations import age_text
from mlops_infra.core import Command, Probe
from mlops_infra.core.left_out import parse_left_out
from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Skipped, Verdict, api_probes, on_host
from mlops_infra.doctor.evidence.masters import master_lines
from mlops_infra.doctor.evidence.objects import volume_nodes
from mlops_infra.doctor.probes import OBJECTS, control_plane_of_masters
from mlops_infra.doctor.view import KnownBackup, View
from mlops_infra.model.checks.ml import check_stores_are_saved, check_stores_are_scheduled
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.phases.backup import DIRECTORY, SCRIPT
from mlops_infra.phases.record_probes import KEY_PROBES
from mlops_infra.phases.volumes import LEFT_OUT, METRICS, SINCE, UNIT

__all__ = ["newest_backup"]

_ADD_DESTINATION = "add a destination below `backup.copies` in cluster.yaml, then mlops-infra up"

_SUCCESS, _FAILURE, _MISSING = "last_success_timestamp_seconds", "last_failure_timestamp_seconds", "missing_copies"

_SAME = timedelta(minutes=30)
"""The workstation's backup is recorded on a master when it finishes; its bundle has the time of its start."""


def _numbers_of(view: View, host: str) -> dict[str, int]:
    """The metrics that a master's backup timer wrote, by name."""
    lines = (master_lines(view, host) or {}).get("backup", ())
    pairs = (line.split() for line in lines)
    return {pair[0]: int(pair[1]) for pair in pairs if len(pair) == 2 and pair[1].isdigit()}


def _latest(view: View, word: str) -> tuple[datetime, str] | None:
    """The latest time under this metric, and its master."""
    names = [m.name for m in view.cluster.hosts.masters]
    times = [(datetime.fromtimestamp(at, UTC), name) for name in names if (at := _numbers_of(view, name).get(word))]
    return max(times, default=None)


def newest_backup(view: View) -> KnownBackup | None:
    """The newest of the workstation's bundles and of those that the masters report."""
    own = max(view.local.backups, key=lambda b: b.at, default=None)
    theirs = _latest(view, _SUCCESS)
    if theirs is None or (own is not None and own.at >= theirs[0] - _SAME):
        return own
    return KnownBackup(
        f"{DIRECTORY} on {theirs[1]}" if view.cluster.backup.schedule.enabled else f"reported by {theirs[1]}", theirs[0]
    )


@Check.named(
    "backup.age", Severity.WARNING, scope="cluster", roles=frozenset({"master"}), needs=control_plane_of_masters
)
def _age(view: View, _: str) -> Verdict:
    """Is the last backup recent enough? Compares the newest backup, on the workstation or on a master, with
    `monitoring.backup_max_age`. With a schedule it also reports why runs fail, and whether the last backup has all its
    copies."""
    last = newest_backup(view)
    allowed = timedelta(seconds=seconds_of(view.cluster.monitoring.backup_max_age))
    old = last is not None and view.now - last.at > allowed
    if view.cluster.backup.schedule.enabled:
        return _scheduled(view, last, old=old)
    if last is None:
        return Skipped("there is no backup yet; backup.none reports it")
    if not old:
        return OK
    return Finding(
        f"the last backup is {age_text((view.now - last.at).total_seconds())} old",
        last.path,
        "`backup etcd` was not run since, and there is no schedule (`backup.schedule`)",
        "mlops-infra backup etcd",
        is_root_cause=True,
    )


def _scheduled(view: View, last: KnownBackup | None, *, old: bool) -> Verdict:
    failure = _latest(view, _FAILURE)
    host = failure[1] if failure else view.a_master
    failed = f"failed at {failure[0]:%Y-%m-%d %H:%M} UTC on {host}" if failure else ""
    words = (master_lines(view, host) or {}).get("backup-log", ())
    if old or (last is None and failure):
        how = f"the last one is {age_text((view.now - last.at).total_seconds())} old" if last else "there is none yet"
        return Finding(
            f"scheduled backups do not work: {how}" + (f"; the last run {failed}" if failed else ""),
            "\n".join(filter(None, (*words, f"last good backup: {last.path}" if last else ""))),
            "the run fails, or the timers on all masters are stopped",
            on_host(host, f"{SCRIPT} --now"),
            is_root_cause=True,
        )
    if last is None:
        return Skipped("the timer has not run yet")
    newest = _latest(view, _SUCCESS)
    missing = _numbers_of(view, newest[1]).get(_MISSING, 0) if newest else 0
    if newest and missing and newest[0] >= last.at - _SAME:
        return Finding(
            f"the last scheduled backup is missing {missing} of its copies",
            "\n".join(words) or f"reported by {newest[1]}",
            "a destination of `backup.copies` is not reachable, is full, or rejects the key",
            on_host(newest[1], f"{SCRIPT} --now"),
            is_root_cause=True,
        )
    return OK


@Check.named("backup.destination", Severity.WARNING, scope="cluster")
def _destination(view: View, _: str) -> Verdict:
    """Do the nightly backups have the data of the ML stores? They need a destination in `backup.copies`, the schedule,
    and backups of local-path volumes. `backup.nowhere: true` declares that this data needs no backup."""
    gap = next(chain(check_stores_are_saved(view.cluster), check_stores_are_scheduled(view.cluster)), None)
    if gap is None:
        return OK
    if not _any_master_responded(view):
        return Skipped("no master responded")
    return Finding(
        gap.message,
        gap.hint if view.cluster.backup.copies else "",
        "they are lost with the disks of their nodes",
        f"{_steps_to_save_ml(view.cluster)}   # or declare that they need none: `backup.nowhere: true`",
        is_root_cause=True,
    )


def _any_master_responded(view: View) -> bool:
    return any(view.responded(master.name) for master in view.cluster.hosts.masters)


def _steps_to_save_ml(cluster: Cluster) -> str:
    if not cluster.storage.is_ours:
        return f"back up the volumes of the class {cluster.storage.claimed} with the tools of that storage"
    return _steps_to_save_volumes(cluster)


def _steps_to_save_volumes(cluster: Cluster) -> str:
    steps = ["`backup.volumes.enabled: true`"] * (not cluster.backup.volumes.enabled)
    steps += ["a destination below `backup.copies`"] * (not cluster.backup.copies)
    if not cluster.backup.schedule.enabled:
        steps.append("`backup.schedule.enabled: true`")
    return f"add {' and '.join(steps)} in cluster.yaml, then mlops-infra up"


@Check.named("backup.none", Severity.WARNING, scope="cluster", needs=control_plane_of_masters, advice=True)
def _none(view: View, _: str) -> Verdict:
    """Is there a backup? Advice until the first `mlops-infra backup etcd` or the first scheduled backup."""
    if newest_backup(view) is not None or (view.cluster.backup.schedule.enabled and _latest(view, _FAILURE)):
        return OK
    return Finding(
        "there is no backup yet",
        "",
        "if most masters lose their disks, the cluster is lost",
        # A bundle from before the first destination would be the wrong one to restore later.
        "mlops-infra backup etcd" if view.cluster.backup.copies else _ADD_DESTINATION,
    )


@Check.named("backup.local", Severity.WARNING, scope="cluster", advice=True)
def _only_here(view: View, _: str) -> Verdict:
    """Is there a copy of the backups on another machine? Advice while there are bundles or a schedule, but no
    `backup.copies`."""
    scheduled = view.cluster.backup.schedule.enabled
    if view.cluster.backup.copies or not (scheduled or view.local.backups):
        return OK
    where = ["on the masters"] * scheduled + ["on the workstation"] * bool(view.local.backups)
    return Finding(
        f"backups are only {' and '.join(where)}",
        "",
        "if these machines are lost, the backups are lost too",
        f"{_ADD_DESTINATION} && mlops-infra backup copy" if view.local.backups else _ADD_DESTINATION,
    )


def _key_notes_of_masters(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return KEY_PROBES if cluster.role(host.name) == "master" else frozenset()


@Check.named("backup.keycopy", Severity.WARNING, scope="cluster", needs=_key_notes_of_masters)
def _key_copy(view: View, _: str) -> Verdict:
    """Could the backups of the ML stores be decrypted without one workstation? Their key needs a second copy: an export
    to another disk, a terminal or a program, or a further key in `backup.recipients`. The masters note each export, so
    all workstations get the same answer. With `backup.nowhere: true` and no destination, backup.key advises instead."""
    return _lone_key(view) if _needs_key_copy(view.cluster) else OK


@Check.named("backup.key", Severity.WARNING, scope="cluster", needs=_key_notes_of_masters, advice=True)
def _key(view: View, _: str) -> Verdict:
    """Could the backups be decrypted without the workstation? The same as backup.keycopy, as advice for a platform that
    has no ML stores, or declares that they need no backup."""
    return OK if _needs_key_copy(view.cluster) else _lone_key(view)


def _needs_key_copy(cluster: Cluster) -> bool:
    return cluster.ml.has_own_stores and (bool(cluster.backup.copies) or not cluster.backup.nowhere)


def _lone_key(view: View) -> Verdict:
    if not view.local.lone_key and not view.local.absent_key:
        return OK
    if not _any_master_responded(view):
        return Skipped("no master responded, and they know whether the key has a copy")
    if view.local.lone_key:
        return Finding(
            f"the only key that decrypts the backups is on the workstation: {view.local.lone_key}",
            "",
            "if the workstation is lost, no backup can be read",
            "mlops-infra backup key export FILE   # on another disk; or use a second `backup.recipients`",
            is_root_cause=True,
        )
    return Finding(
        "the only key that decrypts the backups is not on this workstation, and has no known copy",
        "",
        "if the workstation that has it is lost, no backup can be read",
        "mlops-infra backup key export FILE   # on that workstation. "
        f"If the key is lost, replace it: mlops-infra up --drop-recipient {view.local.absent_key}",
        is_root_cause=True,
    )


_REPORTED = Command("doctor-volume-backups", f"stat -c 'since %Y' {SINCE}; cat {METRICS} {METRICS}.left-out; :")


@Check.named(
    "backup.volumes",
    Severity.WARNING,
    roles=NODES,
    needs=lambda cluster, host: frozenset(
        {_REPORTED} if cluster.backup.saves_volumes and host in cluster.nodes else ()
    ),
)
def _volumes(view: View, host: str) -> Verdict:
    """Do the volumes of this node have a recent backup? With `backup.volumes`: compares the node's last complete backup
    with `monitoring.backup_max_age`, and reports a last run in which a volume or a destination failed, or which has
    left out objects of the ML stores."""
    if not view.cluster.backup.saves_volumes:
        return OK
    answer = view.facts(host).value(_REPORTED)
    lines = (
        (line.removeprefix("mlops_infra_volume_backup_").split() for line in answer.stdout.split("\n"))
        if answer
        else ()
    )
    numbers = {words[0]: int(words[1]) for words in lines if len(words) == 2 and words[1].isdigit()}
    if "since" not in numbers:
        return Skipped("`up` has not installed the backups of volumes there")
    age = view.now - datetime.fromtimestamp(numbers.get(_SUCCESS, numbers["since"]), UTC)
    is_old = age > timedelta(seconds=seconds_of(view.cluster.monitoring.backup_max_age))
    if not is_old and not numbers.get("failures"):
        return _incomplete(answer.stdout) if answer and numbers.get("left_out") else OK
    return Finding(
        f"its volumes have had no backup for {age_text(age.total_seconds())}"
        if is_old
        else "the last backup of its volumes has failed",
        f"journalctl -u {UNIT}" if view.cluster.backup.schedule.enabled else "there is no schedule (`backup.schedule`)",
        remedy=f"mlops-infra backup volumes --limit {host}",
        is_root_cause=True,
    )


def _incomplete(reported: str) -> Finding:
    left_out = parse_left_out(line.split(" ", 3)[-1] for line in reported.split("\n") if line.startswith("incomplete "))
    return Finding(
        f"the last backup of its volumes is incomplete: it lacks {left_out.count} of the objects",
        "; ".join(f"{lacking.key!r}: {lacking.why}" for lacking in left_out.objects[:3]),
        "a backup keeps each object as a file",
        "mlops-infra ml status   # names them. Rename or delete them, then: mlops-infra backup volumes",
        is_root_cause=True,
    )


@Check.named("backup.unsaved", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
def _unsaved(view: View, _: str) -> Verdict:
    """Are local volumes in the backups? Advice while there are local volumes besides those of metrics and logs, and no
    backups of volumes."""
    claims = sorted(volume_nodes(view).keys() - {*LEFT_OUT})
    if view.cluster.backup.saves_volumes or not claims:
        return OK
    return Finding(
        f"no backup has the data of local volumes: {', '.join(claims[:4])}{', …' * (len(claims) > 4)}",
        cause="it is lost with the disk of its node",
        remedy=_steps_to_save_volumes(view.cluster),
    )
