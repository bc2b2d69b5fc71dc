"""Text and JSON of the backups of volumes."""

from __future__ import annotations

import json
from collections import Counter
from typing import Any

from mlops_infra.app.volumes.drill import VolumeDrill
from mlops_infra.app.volumes.restic import Line, Snapshot, Snapshots
from mlops_infra.app.volumes.restore import VolumeRestore, VolumeRestored, next_step
from mlops_infra.app.volumes.save import Saved
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import count_of
from mlops_infra.core.left_out import LeftOut
from mlops_infra.terminal.console import Style, joined, one_line, table
from mlops_infra.ui.terminal import View, as_text

__all__ = [
    "RENAME_OBJECTS",
    "drill_shape",
    "drill_text",
    "left_out_lines",
    "left_out_shape",
    "restore_views",
    "restored_shape",
    "saved_shape",
    "saved_text",
    "snapshot_shape",
    "snapshots_shape",
    "snapshots_text",
]

RENAME_OBJECTS = "Rename or delete them with an S3 client, then: mlops-infra backup volumes"
_REMARKS = {
    "failed": "failed:",
    "unreachable": "not saved:",
    "kept": "old snapshots stay:",
}


def saved_text(done: Saved, style: Style) -> str:
    rows = [
        (
            one["claim"],
            one["node"],
            one["destination"],
            one["snapshot"],
            size_text(one["size"]),
            size_text(one["added"]),
        )
        for one in map(_saved, done.of("saved"))
    ]
    lines = table([("CLAIM", "NODE", "DESTINATION", "SNAPSHOT", "SIZE", "NEW"), *sorted(rows)], style) if rows else []
    lines += [f"{one.claim} is empty: it has no new snapshot" for one in done.of("empty")]
    for claim, left_out in done.left_out.items():
        lines += [*left_out_lines(f"the backup of {claim}", left_out, style), RENAME_OBJECTS]
    lines += [_remark(one, style) for one in done.of(*_REMARKS)]
    if done.of("failed", "unreachable"):
        lines.append("Earlier backups are unchanged. Fix what is listed, then run this again.")
    return joined(lines or ["No local-path volume is selected (`backup.volumes`)."])


def saved_shape(done: Saved) -> dict[str, Any]:
    """docs/reference/json.md, `backup volumes`."""
    left_out, nodes = done.left_out, {line.claim: line.node for line in done.of("incomplete")}
    incomplete = [
        Line(nodes[claim], "incomplete", claim, "", f"it lacks {count_of(lacking.count, 'object')}")
        for claim, lacking in left_out.items()
    ]
    return {
        "exit_code": int(done.exit_code),
        "saved": [{**_saved(line), "complete": line.claim not in left_out} for line in done.of("saved")],
        "empty": [one.claim for one in done.of("empty")],
        "problems": [_problem(line) for line in (*done.of(*_REMARKS), *incomplete)],
        "left_out": {claim: left_out_shape(lacking) for claim, lacking in left_out.items()},
        "seconds": round(done.seconds, 1),
    }


def left_out_lines(backup: str, left_out: LeftOut, style: Style) -> list[str]:
    """The lines that name the objects that `backup` lacks. A complete one has none."""
    if not left_out.count:
        return []
    lines = [f"{style.warn('incomplete:')} {backup} lacks {count_of(left_out.count, 'object')}"]
    lines += [f"  {one_line(lacking.key)}: {lacking.why}" for lacking in left_out.objects]
    if more := left_out.count - len(left_out.objects):
        lines.append(f"  and {more} more, which the file `left-out` in the volume lists")
    return lines


def left_out_shape(left_out: LeftOut) -> dict[str, Any]:
    return {"count": left_out.count, "objects": [lacking._asdict() for lacking in left_out.objects]}


def snapshots_text(listed: Snapshots, style: Style) -> str:
    """The newest snapshot of each claim at each destination."""
    count = Counter((one.claim, one.place) for one in listed.found)
    rows = [
        (one.claim, one.place, f"{one.time:%Y-%m-%d %H:%M:%S}", one.id, one.node, str(count[one.claim, one.place]))
        for one in listed.newest(lambda one: f"{one.claim} {one.place}").values()
    ]
    heading = ("VOLUME OF", "DESTINATION", "NEWEST (UTC)", "SNAPSHOT", "NODE", "SNAPSHOTS")
    lines = table([heading, *sorted(rows)], style) if rows else []
    lines += [
        f"{style.warn('incomplete:')} the snapshot {newest.id} of {newest.claim} lacks objects: mlops-infra ml status"
        for newest in listed.newest().values()
        if not newest.is_complete
    ]
    lines += [_remark(one, style) for one in listed.failures]
    return joined(lines or ["No backups of volumes yet: `mlops-infra backup volumes` creates them."])


def snapshots_shape(listed: Snapshots) -> dict[str, Any]:
    return {"volumes": list(map(snapshot_shape, listed.found)), "problems": list(map(_problem, listed.failures))}


def snapshot_shape(one: Snapshot) -> dict[str, Any]:
    return {
        "claim": one.claim,
        "snapshot": one.id,
        "destination": one.place,
        "node": one.node,
        "made": one.time.isoformat(),
        "complete": one.is_complete,
    }


def restore_views() -> dict[type, View]:
    return {VolumeRestore: as_text(_plan_text), VolumeRestored: as_text(_restored_text)}


def restored_shape(done: VolumeRestored) -> dict[str, Any]:
    restored = {"to": done.plan.node, "earlier_data": done.aside or None}
    return {**snapshot_shape(done.plan.snapshot), **restored, "left_out": left_out_shape(done.plan.left_out)}


def drill_text(done: VolumeDrill | None, style: Style) -> str:
    if done is None:
        return "volume     none has a backup yet: `mlops-infra backup volumes`"
    compared = f"{done.same} unchanged since then and equal"
    if done.different:
        compared += style.bad(f", {done.different} unchanged and DIFFERENT")
    one = done.snapshot
    return (
        f"volume     {one.claim} as of {one.time:%Y-%m-%d %H:%M} UTC from {one.place}: "
        f"{count_of(done.files, 'file')} restored in {done.seconds:.1f} s, {compared}"
    )


def drill_shape(done: VolumeDrill | None) -> dict[str, Any] | None:
    if done is None:
        return None
    counts = {"files": done.files, "same": done.same, "different": done.different}
    return {**snapshot_shape(done.snapshot), **counts, "seconds": round(done.seconds, 1)}


def _plan_text(plan: VolumeRestore, style: Style) -> str:
    one, before = plan.snapshot, plan.claim.node
    lines = [
        style.strong(f"Restore the volume of {one.claim} on {plan.node}"),
        f"snapshot   {one.id} at {one.place}, made on {one.node} at {one.time:%Y-%m-%d %H:%M:%S} UTC",
    ]
    if before == plan.node:
        lines.append("data       the present data is moved aside on the node, and stays until you delete it")
    elif before:
        lines.append(f"data       the volume leaves {before}; what is on that disk stays there, unused")
    if plan.pods:
        lines.append(
            f"pods       deleted, and started again with the restored data: {', '.join(p.name for p in plan.pods)}"
        )
    lines += [
        f"{style.warn('warning:')} {place} cannot be read, and may have a newer snapshot" for place in plan.unread
    ]
    lines += left_out_lines("this snapshot", plan.left_out, style)
    return joined(lines)


def _restored_text(done: VolumeRestored, style: Style) -> str:
    aside = f"\nold data   {done.aside} on {done.plan.node}" if done.aside else ""
    step = next_step(done.plan.now.cluster, done.plan.snapshot.claim)
    then = f"\nnext       this is only a copy; to load it into the stores: {step}" if step else ""
    return f"{style.good('restored')}   {done.plan.snapshot.claim} on {done.plan.node}{aside}{then}"


def _saved(line: Line) -> dict[str, Any]:
    summary = json.loads(line.text)
    return {
        "claim": line.claim,
        "node": line.node,
        "destination": line.place,
        "snapshot": summary["snapshot_id"][:8],
        "size": summary["total_bytes_processed"],
        "added": summary["data_added"],
    }


def _problem(line: Line) -> dict[str, str]:
    return {"kind": line.word, "node": line.node, "claim": line.claim, "destination": line.place, "brief": line.text}


def _remark(line: Line, style: Style) -> str:
    mark = style.bad if line.word in ("failed", "unreachable") else style.warn
    return f"{mark(_REMARKS[line.word])} {': '.join(filter(None, (line.node, line.claim, line.place, line.text)))}"
