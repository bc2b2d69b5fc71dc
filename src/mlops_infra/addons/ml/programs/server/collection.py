"""Deletes for good what was deleted in MLflow, and then the files of `mlops` that nothing refers to."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import sqlalchemy
from botocore.exceptions import BotoCoreError, ClientError

from mlops_infra.addons.ml.programs.server.bucket import Object
from mlops_infra.addons.ml.programs.server.freeing import FreeingBucket, limit_memory
from mlops_infra.addons.ml.programs.server.shared_packs import lent_packs
from mlops_infra.addons.ml.programs.server.unused import experiment_folders, unused_code, unused_versions
from mlops_infra.pod.common.store_needs import run_with_model
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError

_IS_SPARED = "run_uuid = ANY(CAST(:spared AS text[]))"
_HAS_SPARED = f"experiment_id IN (SELECT experiment_id FROM runs WHERE {_IS_SPARED})"  # noqa: S608
_DELETED = {
    "runs": f"SELECT artifact_uri FROM runs WHERE lifecycle_stage = 'deleted' AND NOT {_IS_SPARED}",  # noqa: S608
    "models": "SELECT artifact_location FROM logged_models WHERE lifecycle_stage = 'deleted'",
    "experiments": f"SELECT '' FROM experiments WHERE lifecycle_stage = 'deleted' AND NOT {_HAS_SPARED}",  # noqa: S608
}
_CODE = "SELECT value FROM tags JOIN runs USING (run_uuid) WHERE key = 'mlops.code' AND value LIKE :path"
_OF_SCHEDULES = """
    SELECT run_uuid FROM runs JOIN tags USING (run_uuid) JOIN experiments USING (experiment_id)
    WHERE key = 'mlops.kind' AND value = 'schedule'
    AND runs.lifecycle_stage = 'deleted' AND experiments.lifecycle_stage != 'deleted'
"""
_IN_BIN = "SELECT run_uuid FROM runs WHERE lifecycle_stage = 'deleted'"
_RESTORE = (
    f"UPDATE experiments SET lifecycle_stage = 'active' WHERE {_HAS_SPARED}",  # noqa: S608
    f"UPDATE runs SET lifecycle_stage = 'active', deleted_time = NULL WHERE {_IS_SPARED}",  # noqa: S608
)


@dataclass
class Amount:
    count: int = 0
    bytes: int = 0


@dataclass
class Report:
    """A report says what goes, by kind, and why folders are left as they are."""

    deleted: dict[str, Amount] = field(
        default_factory=lambda: {kind: Amount() for kind in (*_DELETED, "code", "versions")}
    )
    problems: list[str] = field(default_factory=list)
    restored: list[str] = field(default_factory=list)
    """The deleted runs that are still needed. `mlflow gc` can spare only active ones."""


class Collection:
    """One collection of garbage.

    It keeps the archives and the runs that are `in_use`, by path and by id. If that is None, it keeps all archives and
    the runs of all schedules.
    """

    def __init__(self, in_use: Sequence[str] | None) -> None:
        self.in_use = in_use
        self.report = Report()
        self.bucket = FreeingBucket()
        self.database = sqlalchemy.create_engine(os.environ["MLFLOW_BACKEND_STORE_URI"], poolclass=sqlalchemy.NullPool)

    def plan(self) -> Report:
        """Returns what `apply` would delete."""
        with _explained():
            self._find_needed_runs()
            self._count_deleted()
            self._sweep(is_plan=True)
        return self.report

    def apply(self, gc: Sequence[str]) -> Report:
        """Runs `gc`, which is MLflow's own command, and then deletes our files. Exits if that command fails."""
        with _explained():
            self._find_needed_runs()
            with self.database.begin() as connection:
                for statement in _RESTORE:
                    connection.execute(sqlalchemy.text(statement), {"spared": self.report.restored})
            # The server would look for shared packs once for each run, and keep those of a run that goes later.
            self.bucket.delete(self._count_deleted())
            if failure := subprocess.run(gc, check=False).returncode:
                sys.exit(failure)
            self._sweep(is_plan=False)
        return self.report

    def _find_needed_runs(self) -> None:
        needed = set(self._values(_OF_SCHEDULES) if self.in_use is None else self.in_use)
        needed.update(map(run_with_model, self._values("SELECT source FROM model_versions")))
        self.report.restored = sorted(needed.intersection(self._values(_IN_BIN)))

    def _count_deleted(self) -> list[str]:
        """Returns the paths of the snapshots of deleted runs, without the packs that other runs share."""
        snapshots: list[str] = []
        for kind, query in _DELETED.items():
            places = [urlsplit(uri) for uri in self._values(query)]
            folders = [place.path.strip("/") for place in places if place.scheme == "mlflow-artifacts"]
            sizes = {item.path: item.size for folder in folders for item in self.bucket.starting_with(f"{folder}/")}
            going = sizes.keys() - lent_packs(self.bucket, sizes)
            self.report.deleted[kind] = Amount(len(places), sum(sizes[path] for path in going))
            snapshots += (path for path in going if f"/artifacts/{SNAPSHOTS}/" in path)
        return sorted(snapshots)

    def _sweep(self, *, is_plan: bool) -> None:
        def tags(experiment: str) -> list[str]:
            # The plan is for the time after `mlflow gc`.
            query = f"{_CODE} AND (lifecycle_stage != 'deleted' OR {_IS_SPARED})" if is_plan else _CODE
            return self._values(query, path=f"%{experiment}/code/%")

        limit_memory()
        for folder in experiment_folders(self.bucket):
            try:
                found: dict[str, list[Object]] = {"code": unused_code(self.bucket, folder, tags, time.time())}
                if self.in_use is not None:
                    found["versions"] = unused_versions(self.bucket, folder, self.in_use, time.time())
                for kind, objects in found.items():
                    if not is_plan:
                        self.bucket.delete([item.path for item in objects])
                    self.report.deleted[kind].count += len(objects)
                    self.report.deleted[kind].bytes += sum(item.size for item in objects)
            except (BotoCoreError, ClientError, OSError, FormatError) as error:
                self.report.problems.append(f"experiment {folder}: {error}")

    def _values(self, query: str, **parameters: str) -> list[str]:
        with self.database.connect() as connection:
            found = connection.scalars(sqlalchemy.text(query), {"spared": self.report.restored, **parameters})
            return [value or "" for value in found]


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except FormatError as error:
        sys.exit(f"{error}\nRemove the files of that run with `mlops rm`, or delete the run in MLflow.")
    except (BotoCoreError, ClientError, sqlalchemy.exc.OperationalError) as error:
        sys.exit(f"MLflow's database or object store cannot be read: {error}\nSee why: mlops-infra ml status")
