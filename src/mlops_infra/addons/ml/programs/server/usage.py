"""Who uses the storage of a workspace: the answer for `mlops usage`."""

from collections import Counter
from dataclasses import asdict

from mlops_infra.addons.ml.programs.server.room import Room
from mlops_infra.common.json_types import Json

_LARGEST = 10
_RUNS = """
    SELECT runs.run_uuid, coalesce(id.value, ''), coalesce(runs.name, ''), coalesce(person.value, runs.user_id, ''),
        runs.lifecycle_stage, used.bytes
    FROM (
        SELECT coalesce(models.source_run_id, sizes.name) AS run, sum(sizes.bytes) AS bytes
        FROM mlops_infra_sizes AS sizes LEFT JOIN logged_models AS models ON models.model_id = sizes.name
        WHERE sizes.workspace = :workspace AND sizes.bytes > 0 GROUP BY 1
    ) AS used
    JOIN runs ON runs.run_uuid = used.run
    JOIN experiments ON experiments.experiment_id = runs.experiment_id AND experiments.workspace = :workspace
    LEFT JOIN tags AS id ON id.run_uuid = used.run AND id.key = 'mlops.id'
    LEFT JOIN tags AS person ON person.run_uuid = used.run AND person.key = 'mlflow.user'
    ORDER BY used.bytes DESC, 1
"""
"""A model counts for the run that has logged it."""
_SUBMITTERS = """
    SELECT id.value, person.value FROM tags AS kind
    JOIN runs ON runs.run_uuid = kind.run_uuid
    JOIN experiments ON experiments.experiment_id = runs.experiment_id AND experiments.workspace = :workspace
    JOIN tags AS id ON id.run_uuid = kind.run_uuid AND id.key = 'mlops.id'
    JOIN tags AS person ON person.run_uuid = kind.run_uuid AND person.key = 'mlflow.user'
    WHERE kind.key = 'mlops.kind'
"""
"""The person of each run of `mlops`. The MLflow runs that its program starts have its id, but a login as their user."""


def usage_of(room: Room, workspace: str) -> Json:
    """Returns the sums of a workspace, and its largest runs. Raises UnknownError."""
    submitters = dict(room.sizes.sql(_SUBMITTERS, workspace=workspace))
    runs = []
    for run, id_, name, user, stage, size in room.sizes.sql(_RUNS, workspace=workspace):
        # A login has the form PERSON+TEAM+ID.
        person = submitters.get(id_) or user.partition("+")[0]
        is_deleted = stage == "deleted"
        runs.append(
            {"id": id_, "mlflow_run": run, "name": name, "person": person, "deleted": is_deleted, "bytes": int(size)}
        )
    people: Counter[str] = Counter()
    for run in runs:
        people[run["person"]] += run["bytes"]
    team = room.teams().get(workspace, {})
    return {
        **asdict(room.left_for(workspace)),
        "quota": team.get("quota"),
        "bucket": team.get("bucket"),
        "artifacts": room.sizes.by_workspace()[workspace],
        "people": dict(people.most_common()),
        "largest_runs": runs[:_LARGEST],
    }
