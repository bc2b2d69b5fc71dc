"""A plan as JSON: a stable format for other programs, and for `up plan.json`."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from mlops_infra import __version__
from mlops_infra.core import Change, Plan
from mlops_infra.core.foreign_work import foreign_work_shape
from mlops_infra.errors import ConfigError
from mlops_infra.model.limits import MIB, PLAN_BYTES

__all__ = ["SavedPlan", "load_saved_plan", "plan_to_dict", "plan_to_json"]

FORMAT = 1


@dataclass(frozen=True, slots=True)
class SavedPlan:
    """The part of a saved plan that is compared: `digest` differs when the platform has changed."""

    cluster: str
    digest: str
    tool: str


def plan_to_dict(plan: Plan) -> dict[str, Any]:
    """It contains diffs, masked as they are printed, but no file contents and no scripts."""
    return {
        "format": FORMAT,
        "tool": __version__,
        "cluster": plan.cluster,
        "digest": plan.digest(),
        "empty": plan.is_empty,
        "steps": [
            {
                "phase": step.id.phase,
                "host": step.id.host,
                "changes": [_change(c) for c in step.changes],
                "operations": [asdict(o) for o in step.operations],
            }
            for step in plan.steps
        ],
        "problems": [
            {
                "host": p.host,
                "brief": p.brief,
                "cause": p.cause,
                "remedy": p.remedy,
                "unreachable": p.unreachable,
            }
            for p in plan.problems
        ],
        "notes": list(plan.notes),
        "foreign_work": None if plan.foreign_work is None else foreign_work_shape(plan.foreign_work),
    }


def plan_to_json(plan: Plan) -> str:
    return json.dumps(plan_to_dict(plan), indent=2) + "\n"


def load_saved_plan(path: Path) -> SavedPlan:
    """Raises ConfigError if the file is not a saved plan."""
    try:
        saved = json.loads(_text(path))
        if saved["format"] != FORMAT:
            raise ConfigError(
                f"{path} has plan format {saved['format']}, this version reads format {FORMAT}",
                remedy="Make the plan again with `mlops-infra plan --out`.",
            )
        return SavedPlan(str(saved["cluster"]), str(saved["digest"]), str(saved["tool"]))
    except FileNotFoundError as error:
        raise ConfigError(f"{path} does not exist", remedy="Make one with `mlops-infra plan --out`.") from error
    except (OSError, ValueError, KeyError, TypeError, RecursionError) as error:
        raise ConfigError(
            f"{path} is not a saved plan", details=str(error), remedy="Make one with `mlops-infra plan --out`."
        ) from error


def _text(path: Path) -> bytes:
    with path.open("rb") as file:
        content = file.read(PLAN_BYTES + 1)
    if len(content) > PLAN_BYTES:
        raise ValueError(f"it is larger than the limit of {PLAN_BYTES // MIB} MiB")
    return content


def _change(change: Change) -> dict[str, Any]:
    return {
        "resource": change.resource,
        "title": change.title,
        "kind": change.kind.value,
        "reason": change.reason,
        "diff": change.diff,
        "disruptive": change.disruptive,
        "handlers": sorted({h.id for h in change.notifies}),
    }
