"""Deletes for good what was deleted in MLflow, and then the files of `mlops` that nothing refers to."""

import os
import resource
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import boto3
import sqlalchemy
from botocore.exceptions import BotoCoreError, ClientError

from mlops_infra.addons.ml.programs.server.bucket import Bucket, Object
from mlops_infra.addons.ml.programs.server.unused import experiment_folders, unused_code, unused_versions
from mlops_infra.pod.snapshots.snapshot import FormatError

_MEMORY = 2**30
"""Users write the lists of code, and the server runs in the same pod."""
_IS_SPARED = "run_uuid = ANY(CAST(:spared AS text[]))"
_DELETED = {
    "runs": f"SELECT artifact_uri FROM runs WHERE lifecycle_stage = 'deleted' AND NOT {_IS_SPARED}",  # noqa: S608
    "models": "SELECT artifact_location FROM logged_models WHERE lifecycle_stage = 'deleted'",
    "experiments": "SELECT '' FROM experiments WHERE lifecycle_stage = 'deleted'",
}
_CODE = "SELECT value FROM tags JOIN runs USING (run_uuid) WHERE key = 'mlops.code' AND value LIKE :path"
_OF_SCHEDULES = """
    SELECT run_uuid FROM runs JOIN tags USING (run_uuid) JOIN experiments USING (experiment_id)
    WHERE key = 'mlops.kind' AND value = 'schedule'
    AND runs.lifecycle_stage = 'deleted' AND experiments.lifecycle_stage != 'deleted'
"""
_RESTORE = f"UPDATE runs SET lifecycle_stage = 'active', deleted_time = NULL WHERE {_IS_SPARED}"  # noqa: S608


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
    """The deleted runs that have the code and the packages of a schedule. `mlflow gc` can spare only active ones."""


class Collection:
    """One collection of garbage.

    It keeps the archives and the runs of schedules that are `in_use`, by path and by id, or all if that is None.
    """

    def __init__(self, in_use: Sequence[str] | None) -> None:
        self.in_use, self.report, client = in_use, Report(), boto3.client("s3")
        self.bucket = Bucket(os.environ["ARTIFACTS"], lambda: client)
        self.database = sqlalchemy.create_engine(os.environ["MLFLOW_BACKEND_STORE_URI"], poolclass=sqlalchemy.NullPool)

    def plan(self) -> Report:
        """Returns what `apply` would delete."""
        with _explained():
            self._find_runs_of_schedules()
            self._count_deleted()
            self._sweep(is_plan=True)
        return self.report

    def apply(self, gc: Sequence[str]) -> Report:
        """Runs `gc`, which is MLflow's own command, and then deletes our files. Exits if that command fails."""
        with _explained():
            self._find_runs_of_schedules()
            self._count_deleted()
            with self.database.begin() as connection:
                connection.execute(sqlalchemy.text(_RESTORE), {"spared": self.report.restored})
            if failure := subprocess.run(gc, check=False).returncode:
                sys.exit(failure)
            self._sweep(is_plan=False)
        return self.report

    def _find_runs_of_schedules(self) -> None:
        self.report.restored = [run for run in self._values(_OF_SCHEDULES) if self.in_use is None or run in self.in_use]

    def _count_deleted(self) -> None:
        for kind, query in _DELETED.items():
            for place in map(urlsplit, self._values(query)):
                amount = self.report.deleted[kind]
                amount.count += 1
                if place.scheme == "mlflow-artifacts":
                    amount.bytes += sum(item.size for item in self.bucket.starting_with(f"{place.path.strip('/')}/"))

    def _sweep(self, *, is_plan: bool) -> None:
        def tags(experiment: str) -> list[str]:
            # The plan is for the time after `mlflow gc`.
            query = f"{_CODE} AND (lifecycle_stage != 'deleted' OR {_IS_SPARED})" if is_plan else _CODE
            return self._values(query, path=f"%{experiment}/code/%")

        resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY, _MEMORY))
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
    except (BotoCoreError, ClientError, sqlalchemy.exc.OperationalError) as error:
        sys.exit(f"MLflow's database or object store cannot be read: {error}\nSee why: mlops-infra ml status")
