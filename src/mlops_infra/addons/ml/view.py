"""The output of the `ml` commands, and of the ML part of `backup drill`."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from mlops_infra.addons.ml.drill import MlDrill
from mlops_infra.addons.ml.former_team import TeamData, TeamDataDeleted
from mlops_infra.addons.ml.migrate import Migration, OldData, OldDataDeleted
from mlops_infra.addons.ml.needs import remedy_for
from mlops_infra.addons.ml.restore import MlRestore
from mlops_infra.addons.ml.status import FullDisk, MlState, Service
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import count_of
from mlops_infra.kube.queue import QueuedJob, amount_text
from mlops_infra.model.sections.ml import GARAGE, SEAWEEDFS, SINGLE_GARAGE
from mlops_infra.terminal.console import Style, table
from mlops_infra.ui.volumes import RENAME_OBJECTS, left_out_lines, left_out_shape

__all__ = [
    "deleted_text",
    "drill_shape",
    "drill_text",
    "migration_text",
    "old_data_text",
    "restore_text",
    "state_shape",
    "state_text",
    "team_data_text",
    "team_deleted_text",
]

_STORES = {SEAWEEDFS: "SeaweedFS", SINGLE_GARAGE: "Garage with one copy", GARAGE: "Garage with three copies"}


def state_text(state: MlState, style: Style) -> str:
    services = [("SERVICE", "STATE", "WHERE"), *((one.name, _state(one), one.address) for one in state.services)]
    parts = [table(services, style) or ["All ML services are off: see `ml` in cluster.yaml."]]
    # The long paths matter only for data that no service uses.
    is_idle = all(one.used is None for one in state.volumes)
    volumes = [(v.claim, v.node, size_text(v.used), size_text(v.free), v.path * is_idle) for v in state.volumes]
    parts.append(table([("VOLUME", "NODE", "USED", "FREE", "DIRECTORY"), *volumes], style))
    parts.append([_full_disk_text(disk, style) for disk in state.full_disks])
    parts.append(_team_lines(state, style))
    jobs = [
        (j.namespace, j.name, "waits" if j.reason else "runs", j.since[:16].replace("T", " "), _asks(j))
        for j in state.jobs
    ]
    parts.append(table([("NAMESPACE", "JOB", "STATE", "SINCE (UTC)", "ASKS FOR"), *jobs], style))
    parts.append([f"{job.namespace}/{job.name} waits: {job.reason}" for job in state.jobs if job.reason])
    if state.left_out and state.left_out.count:
        parts.append([*left_out_lines("the last backup", state.left_out, style), RENAME_OBJECTS])
    parts.append([] if state.is_healthy else [f"{style.warn('try:')} mlops-infra doctor"])
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def _full_disk_text(disk: FullDisk, style: Style) -> str:
    full = style.bad(f"The disk is full on {disk.node}")
    advice = "Other files fill it, so deleting results will not help: `mlops-infra doctor` names them."
    if disk.deleting_helps:
        advice = "Its objects fill much of it: `mlops usage` shows whose they are."
    return f"{full}: the object store takes no uploads there until {size_text(disk.missing)} more are free. {advice}"


def _team_lines(state: MlState, style: Style) -> list[str]:
    if state.teams is None:
        return ["MLflow has not reported the teams' storage: mlops-infra logs mlflow"]
    rows = [("TEAM", "BUCKET", "ARTIFACTS", "QUOTA", "LEFT")]
    for team in state.teams:
        quota = size_text(team.quota)
        if quota and not team.counts_artifacts:
            quota += " for the bucket"
        rows.append((team.name, size_text(team.bucket), size_text(team.artifacts), quota, size_text(team.left)))
    return table(rows, style)


def state_shape(state: MlState) -> dict[str, Any]:
    """docs/reference/json.md, `ml status`."""
    lists = {name: list(entries) for name, entries in asdict(state).items() if name not in ("left_out", "teams")}
    teams = None if state.teams is None else list(map(asdict, state.teams))
    return {**lists, "teams": teams, "left_out": left_out_shape(state.left_out) if state.left_out else None}


def restore_text(planned: MlRestore, style: Style) -> str:
    ml = planned.ml
    parts = ["experiments and models"] * ml.has_database + ["artifacts, images and buckets"] * ml.has_object_store
    lines = [f"The {', and the '.join(parts)} go back to {style.strong(planned.saved)}. Later changes are lost."]
    if own := "PostgreSQL" if ml.database and ml.tracking else "bucket" if ml.s3 else "":
        lines.append(f"The site's own {own} stays as it is, so the two may not match afterwards.")
    if planned.left_out.count:
        lines += left_out_lines("the dump", planned.left_out, style)
        lines.append("They are deleted with the store, and do not come back. Download those that you need first.")
    lines += [
        f"{style.warn('warning:')} the dump lacks the archive of the endpoint {lost.name}. Its replicas keep "
        f"answering, but no new one will start. Afterwards, with a grant for its namespace: {lost.remedy}"
        for lost in planned.lost_endpoints
    ]
    lines += [
        f"{style.warn('warning:')} the dump lacks files that {need.title} needs. Afterwards, with a grant for its "
        f"namespace, {remedy_for(need)}"
        for need in planned.unmet
    ]
    lines += [
        f"{style.warn('warning:')} the dump is older than the team {team}, which may get the bucket and the workspace "
        f"of the deleted team with its name. To prevent that, first take {team} out of `teams`, and afterwards run: "
        f"mlops-infra ml delete-team-data {team}"
        for team in planned.heirs
    ]
    return "\n".join((*lines, "MLflow, the registry and S3 are down meanwhile. An `up` follows."))


def drill_text(done: MlDrill, style: Style) -> str:
    lines = [_drill_summary(done, style)]
    if done.lost_endpoints:
        lacks = style.bad(f"MISSING: the archives of {', '.join(done.lost_endpoints)}")
        lines.append(f"endpoints  {lacks}: `mlops-infra doctor --only workbench.archives`")
    if done.later_endpoints:
        later = ", ".join(done.later_endpoints)
        lines.append(f"endpoints  released after this backup, and not in it: {later}: `mlops-infra backup volumes`")
    if done.unmet:
        unmet = ", ".join(need.title for need in done.unmet)
        lines.append(f"runs       this backup lacks files of {unmet}: `mlops-infra backup volumes`")
    if done.left_out.count:
        lines += [*left_out_lines("this backup", done.left_out, style), RENAME_OBJECTS]
    return "\n".join(lines)


def _drill_summary(done: MlDrill, style: Style) -> str:
    if done.snapshot is None:
        return f"ML stores  {style.bad('have no backup yet')}: `mlops-infra backup volumes`"
    start = f"ML stores  as of {done.snapshot.time:%Y-%m-%d %H:%M} UTC: "
    if not done.is_finished:
        return f"{start}{style.bad('the dump is INCOMPLETE')}: `mlops-infra backup volumes`"
    if done.runs is None:
        return f"{start}the dump is {'complete' if done.is_complete else 'finished'}"
    found = f"{done.models - len(done.missing)} of {done.models} models and versions have their files"
    missing = style.bad(f"; MISSING: {', '.join(done.missing[:10])}") if done.missing else ""
    return f"{start}the database was loaded, with {done.runs} runs; {found}{missing}"


def drill_shape(done: MlDrill | None) -> dict[str, Any] | None:
    """docs/reference/json.md, `backup drill`."""
    if done is None:
        return None
    counts = {"runs": done.runs, "models": done.models, "missing": list(done.missing)}
    left_out = left_out_shape(done.left_out)
    return {
        "snapshot": done.snapshot and done.snapshot.id,
        "complete": done.is_complete,
        **counts,
        "left_out": left_out,
        "lost_endpoints": list(done.lost_endpoints),
        "later_endpoints": list(done.later_endpoints),
        "unmet_needs": [{"kind": need.kind, "name": f"{need.namespace}/{need.name}"} for need in done.unmet],
    }


def migration_text(planned: Migration, style: Style) -> str:
    if planned.source == planned.target:
        return f"{_STORES[planned.target]} has the objects. What is left is an `up`."
    size = f" (up to {size_text(planned.size)})" if planned.size else ""
    keys = f"These users need a new grant for S3: {', '.join(planned.without_key)}."
    return "\n".join(
        (
            f"All objects{size} move from {_STORES[planned.source]} to {style.strong(_STORES[planned.target])}.",
            "1. An `up` starts the new store, and the objects are copied while the services run.",
            "2. S3 is closed, so artifacts and images are unavailable, until every object is read from both stores.",
            "3. The new store takes over. The old data stays on the nodes.",
            keys if planned.without_key else "All grants keep working.",
        )
    )


def old_data_text(planned: OldData, _: Style) -> str:
    if planned.is_copy:
        return f"The new store is removed, with what was copied to it: {', '.join(planned.claims)}. An `up` follows."
    return f"These volumes have the objects as they were before the migration: {', '.join(planned.claims)}"


def deleted_text(done: OldDataDeleted, _: Style) -> str:
    return f"Deleted {', '.join(done.claims)}." if done.claims else "There was no volume to delete."


def _state(service: Service) -> str:
    return f"{service.ready} of {service.wanted} ready" if service.wanted else "not installed"


def _asks(job: QueuedJob) -> str:
    amounts = (f"{amount_text(name, amount)} {name}" for name, amount in job.requests.items())
    return ", ".join((count_of(job.pods, "pod"), *amounts))


def team_data_text(planned: TeamData, style: Style) -> str:
    lines = [
        f"{style.warn('This permanently deletes')} the data of the team {planned.team}: {', '.join(planned.parts)}."
    ]
    if "caches" in planned.parts:
        lines.append("Files of its runs that were never saved go with the caches.")
    lines += [f"The grant of {one.name} ({one.id}) is revoked." for one in planned.revocation.grants]
    return "\n".join(lines)


def team_deleted_text(done: TeamDataDeleted, style: Style) -> str:
    left = "Its folder on the NAS (`ml.shared`), the images that it shares and earlier backups stay."
    return f"The data of {style.strong(done.team)} is deleted.\n{left}"
