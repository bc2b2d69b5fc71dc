"""Text and JSON of a restore: its plan and its result."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from mlops_infra.app.doctor.diagnose import diagnosis_shape
from mlops_infra.app.restore.data_loss import DataLoss
from mlops_infra.app.restore.restore import RestorePlan
from mlops_infra.app.restore.run_restore import Restored, Uploaded
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.app.smoke.basic import SmokeResult
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import first_lines
from mlops_infra.doctor.diagnosis import Diagnosis
from mlops_infra.errors import InfraError
from mlops_infra.terminal.console import Style, joined
from mlops_infra.terminal.errors import error_shape
from mlops_infra.ui.access import rotate_command
from mlops_infra.ui.backup import versions_text
from mlops_infra.ui.doctor import diagnosis_text
from mlops_infra.ui.output import Output
from mlops_infra.ui.report import results_text
from mlops_infra.ui.smoke import smoke_shape, smoke_text
from mlops_infra.ui.terminal import View, as_note, as_text
from mlops_infra.ui.up import run_views
from mlops_infra.ui.volumes import snapshot_shape

__all__ = ["loss_text", "plan_shape", "restore_plan_text", "restore_views", "restored_shape"]

_SHOWN = 12


def restore_plan_text(plan: RestorePlan, style: Style) -> str:
    """What will be lost, and what is done on which hosts."""
    manifest = plan.manifest
    lines = [
        style.strong(f"Restore {manifest.cluster.name} from {plan.bundle}"),
        f"created    {manifest.created} on {manifest.host}: {manifest.etcd['live_keys']} keys at revision "
        f"{manifest.etcd['revision']}, etcd {manifest.etcd['version']}, {versions_text(manifest.versions)}",
        "",
    ]
    if plan.fetched_from:
        lines.insert(1, f"fetched    from {plan.fetched_from}")
    if plan.resumes:
        lines += [
            f"{style.note('note:')} a restore of this bundle was interrupted ({plan.token}) and continues: finished "
            "steps are not repeated",
            "",
        ]
    if not plan.replaced_data:
        lines += [*loss_text(plan.loss, manifest.created, style), ""]
    bare = (*plan.bare_balancers, *plan.rebuilt, *plan.rejoined)
    if bare and not plan.has_moved:
        lines.append(f"  prepare    {', '.join(bare)}: bare, get the software that `up` installs")
    lines += [
        f"  stop       API server, controllers, scheduler and etcd of {', '.join(plan.masters)}; workers continue",
        "  data       etcd's present data is moved to /var/lib/etcd/before-…",
    ]
    if plan.rebuilt:
        lines.append(f"  rebuild    {', '.join(plan.rebuilt)}: new certificates, and these files of the bundle:")
        lines += [f"               {path}" for path in plan.files]
        lines += [
            f"             not written: {path} (kubeadm.api_server_args does not name it)"
            for path in plan.ignored_files
        ]
    lines += [
        "  restore    the same snapshot on every master; revisions jump, so that clients list all objects again",
        "  start      etcd, then the API server; then all kubelets restart",
    ]
    if plan.rejoined:
        lines.append(f"  join       {', '.join(plan.rejoined)}: under the same names, with their labels and pods")
    lines.append("  check      up, smoke, doctor")
    lines += [f"             {text}" for text in plan.new_defaults]
    if plan.file_changes:
        lines += ["", f"{style.warn('cluster.yaml:')} `up` applies this file, which differs from that of the bundle:"]
        lines += [f"    {line}" for line in first_lines(plan.file_changes, _SHOWN)]
        lines.append(f"If yours is older, move it away first: mlops-infra backup unpack {plan.bundle} --key FILE")
    lines += ["", "Persistent volumes are not in a bundle: their contents stay as they are now."]
    if plan.has_volumes:
        lines.append(
            "local-path volumes that are missing on their nodes get their newest backup first, if they have one."
        )
    elif plan.rejoined:
        lines.append(f"local-path volumes that are not on the disks of {', '.join(plan.rejoined)} will be empty.")
    if plan.endpoints:
        lines += [
            "",
            f"The endpoints {', '.join(plan.endpoints)} go back to the versions that this bundle has.",
            "A newer key stops working. A withdrawn one stays out if the cluster, a destination or this workstation "
            "has a record of that.",
            "One that was released after the last backup of volumes, or twice since this bundle, may lack its archive.",
            "The last step names it. To fix it, run this with its model or command: mlops serve --keep --name NAME",
        ]
    return joined(lines)


def loss_text(loss: DataLoss, since: str, style: Style) -> list[str]:
    """Objects whose present state will be lost."""
    if not loss.known:
        return [f"{style.warn('lost:')} everything since {since}; no etcd member responds, so the objects are unknown"]
    if loss.is_nothing:
        return [f"{style.good('lost:')} nothing: no object was created, changed or deleted since the snapshot"]
    lines = [f"{style.warn('lost:')} all changes since {since}"]
    for word, names in (
        ("created since, will be removed", loss.created),
        ("changed since, will be changed back", loss.changed),
        ("deleted since, will exist again", loss.deleted),
    ):
        if names:
            lines.append(f"  {len(names)} {word}:")
            lines += [f"    {name}" for name in first_lines(names, _SHOWN, "… and {} more (--json lists all)")]
    if not loss.back_known:
        lines.append("  objects deleted since will exist again; this bundle is too old to list them")
    return lines


def plan_shape(plan: RestorePlan) -> dict[str, Any]:
    loss = plan.loss
    return {
        "bundle": str(plan.bundle),
        "fetched_from": plan.fetched_from or None,
        "cluster": plan.manifest.cluster.name,
        "created": plan.manifest.created,
        "revision": plan.manifest.etcd["revision"],
        "token": plan.token,
        "resumes": plan.resumes,
        "rebuilt": list(plan.rebuilt),
        "rejoined": list(plan.rejoined),
        "files": list(plan.files),
        "endpoints": list(plan.endpoints),
        "lost": {
            "known": loss.known,
            "created": list(loss.created),
            "changed": list(loss.changed),
            "deleted": list(loss.deleted),
            "deleted_known": loss.back_known,
        },
    }


def restore_text(
    plan: RestorePlan, seconds: Mapping[str, float], total: float, empty: Sequence[str], style: Style
) -> str:
    """A restore that succeeded. `empty`: volumes whose directories were missing."""
    took = ", ".join(f"{name} {second:.0f}" for name, second in seconds.items())
    lines = [
        f"{style.good('restored')}   {plan.manifest.cluster.name} as of {plan.manifest.created}",
        f"time       {total:.0f} s ({took})",
        f"old data   etcd's data from before the restore is in /var/lib/etcd/before-{plan.token} on each master; "
        "the next restore removes it",
    ]
    lost = "its directory was missing, and with it the data of its pods"
    return "\n".join([*lines, *(f"{style.warn('empty:')} the volume of {name}: {lost}" for name in empty)])


def restore_views(*, verbose: int) -> dict[type, View]:
    """How the terminal prints the steps of a restore."""
    return {
        **run_views(),
        RestorePlan: as_text(restore_plan_text),
        Uploaded: as_note(lambda at, _: f"  {size_text(at.done)} of {size_text(at.size)}"),
        SmokeResult: as_text(smoke_text),
        Diagnosis: as_text(partial(diagnosis_text, all_lines=verbose > 0)),
        Restored: _result,
    }


def _result(out: Output, done: Restored) -> None:
    if done.proof is not None:
        out.text("\n" + restore_text(done.plan, done.steps, done.seconds, done.empty_volumes, out.style))
        for one in done.volumes.snapshots:
            lacks = "" if one.is_complete else out.style.warn("; it lacks objects: mlops-infra ml status")
            out.text(f"volume     {one.claim} on {one.node}, as of {one.time:%Y-%m-%d %H:%M} UTC{lacks}")
        for line in _later_volume_lines(done, out.style):
            out.text(line)
        if lines := [*_schedule_lines(done, out.style), *_key_lines(done, out.style), *_grant_lines(done, out.style)]:
            out.text(joined(lines))
        return
    out.text("\n" + results_text(done.run.results, out.style))
    out.aside(f"full log: {done.run.directory}; the same command continues from here")


def _later_volume_lines(done: Restored, style: Style) -> list[str]:
    lines = [
        f"reserved   {one.claim} is younger than the bundle: a claim with this name gets its data ({one.volume})"
        for one in done.volumes.later
    ]
    for one in done.volumes.passed_over:
        lines.append(
            f"{style.note('note:')} another volume of {one.claim} has a newer backup, of {one.time:%F %R} UTC. If that "
            f"is the right one: mlops-infra backup restore-volume {one.claim} --snapshot {one.id}"
        )
    return lines


def _schedule_lines(done: Restored, style: Style) -> list[str]:
    if done.paused is None:
        return [f"{style.warn('schedules:')} they could not be paused, and may start: mlops schedule NAME --pause"]
    return [
        f"{style.warn('paused:')} the schedule {name}. Unless this is a copy of a running platform, with a grant "
        f"for its namespace: mlops schedule {name.partition('/')[2]} --resume"
        for name in done.paused
    ]


def _key_lines(done: Restored, style: Style) -> list[str]:
    if done.withdrawn_again is None:
        warning = "the withdrawn keys of endpoints could not be removed, and may work again."
    elif done.unread_notes:
        warning = f"a withdrawn key may work again, because {', '.join(done.unread_notes)} could not be read."
    else:
        warning = "a key that was withdrawn after the backup works again if no record of that has survived."
    warning = f"{style.warn('keys:')} {warning}"
    lines = [
        f"withdrawn  {endpoint}: a key of {', '.join(callers)} was withdrawn after the backup, and is withdrawn again"
        for endpoint, callers in (done.withdrawn_again or {}).items()
    ]
    if done.callers is None:
        return [*lines, f"{warning} The callers could not be listed: mlops key NAME --list"]
    lines += [f"callers    {endpoint}: {', '.join(callers)}" for endpoint, callers in done.callers.items()]
    if lines:
        lines.append(f"{warning} To withdraw it, with a grant for its namespace: mlops key NAME --withdraw CALLER")
    return lines


def _grant_lines(done: Restored, style: Style) -> list[str]:
    if done.grants is None:
        return [
            f"{style.warn('access:')} revoked grants may be valid again, and cannot be listed: mlops-infra access list"
        ]
    states = {
        True: ": revoked after the backup",
        False: "",
        None: ": it may have been revoked after the backup",
    }
    lines = [
        f"access     {one.name} ({one.id}) is {one.role} until {one.expires:%Y-%m-%d %H:%M} UTC"
        + states[done.was_revoked(one)]
        for one in done.grants
    ]
    for grant in _ended(done):
        lines.append(f"access     {grant.name} ({grant.id}) was revoked after the backup, and is revoked again")
    for team in sorted({grant.team for grant in _ended(done) if grant.role == "operator"}):
        lines.append(f"{style.warn('keys:')} those that were replaced since work again: {rotate_command(team)}")
    # Somebody may have left before the backup, and the rotation have followed after it.
    if done.has_workbench and done.revocations - {grant.id for grant in done.revoked_again}:
        lines.append(f"{style.warn('keys:')} repeat each `mlops-infra access rotate` that was run after the backup")
    if command := _revoke_command(done):
        is_known = any(map(done.was_revoked, done.grants))
        lines.append(f"{style.warn('to revoke them again:' if is_known else 'to revoke all of them:')} {command}")
    return lines


def _ended(done: Restored) -> list[Grant]:
    """The revoked grants that the bundle has brought back, and that are gone again."""
    listed = {grant.id for grant in done.grants or ()}
    return [grant for grant in done.revoked_again if done.grants is not None and grant.id not in listed]


def _revoke_command(done: Restored) -> str | None:
    """For the grants that were revoked after the backup, or may have been."""
    ids = [one.id for one in done.grants or () if done.was_revoked(one) is not False]
    return f"mlops-infra access revoke {' '.join(ids)}" if ids else None


def restored_shape(done: Restored) -> dict[str, Any]:
    shape = {
        **plan_shape(done.plan),
        "run": done.run.run_id,
        "exit_code": int(done.run.exit_code),
        "seconds": round(done.seconds, 1),
        "steps": dict(done.steps),
    }
    if done.proof is None:
        return shape
    smoke, diagnosis = done.proof.smoke, diagnosis_shape(done.proof.diagnosis)
    smoked = {"ok": False, **error_shape(smoke)} if isinstance(smoke, InfraError) else smoke_shape(smoke)
    whole = {"empty_volumes": list(done.empty_volumes), "exit_code": int(done.exit_code)}
    whole |= {"volumes": list(map(snapshot_shape, done.volumes.snapshots))} if done.plan.has_volumes else {}
    grants = [
        {"id": g.id, "name": g.name, "role": g.role, "expires": g.expires.isoformat(), "revoked": done.was_revoked(g)}
        for g in done.grants or ()
    ]
    whole |= {"grants": None if done.grants is None else grants, "revoke": _revoke_command(done)}
    whole["paused_schedules"] = None if done.paused is None else list(done.paused)
    whole["callers"] = done.callers
    whole["withdrawn_again"] = done.withdrawn_again
    whole["reserved_volumes"] = [snapshot.claim for snapshot in done.volumes.later]
    whole["revoked_again"] = [grant.id for grant in _ended(done)]
    return {**shape, **whole, "smoke": smoked, "doctor": diagnosis}
