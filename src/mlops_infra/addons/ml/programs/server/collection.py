"""Deletes for good what was deleted in MLflow, and then the files of `mlops` that nothing refers to."""

import os
import sys
import time
from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import sqlalchemy
from botocore.exceptions import BotoCoreError, ClientError

from mlops_infra.addons.ml.programs.server.bucket import Object
from mlops_infra.addons.ml.programs.server.freeing import FreeingBucket, limit_memory, registered_models
from mlops_infra.addons.ml.programs.server.mlflow_gc import delete_for_good
from mlops_infra.addons.ml.programs.server.protected import location_of
from mlops_infra.addons.ml.programs.server.recycle_bin import KINDS, Record, going_records
from mlops_infra.addons.ml.programs.server.shared_packs import lent_packs
from mlops_infra.addons.ml.programs.server.unused import experiment_folders, unused_code, unused_versions
from mlops_infra.pod.contract.model_sources import names_in
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError

_BIN = """
    SELECT kind, id, workspace, CAST(experiment_id AS text), stage = 'deleted', COALESCE(place, ''), COALESCE(alias, '')
    FROM experiments JOIN (
        SELECT 'runs' AS kind, run_uuid AS id, experiment_id, lifecycle_stage AS stage, artifact_uri AS place,
            '' AS alias FROM runs
        UNION ALL SELECT 'models', model_id, experiment_id, lifecycle_stage, artifact_location,
            source_run_id || '/' || name FROM logged_models
        UNION ALL SELECT 'experiments', CAST(experiment_id AS text), experiment_id, lifecycle_stage, '', ''
            FROM experiments
    ) AS records USING (experiment_id)
    WHERE 'deleted' IN (stage, lifecycle_stage)
"""
_CODE = """
    SELECT value FROM tags
    WHERE key = 'mlops.code' AND value LIKE :path AND NOT run_uuid = ANY(CAST(:going AS text[]))
"""
_PERHAPS_IN_USE = """
    SELECT run_uuid FROM runs JOIN tags USING (run_uuid)
    WHERE key = 'mlops.kind' AND (value = 'schedule' OR status IN ('SCHEDULED', 'RUNNING'))
"""
_RESTORE = (
    "UPDATE experiments SET lifecycle_stage = 'active' WHERE CAST(experiment_id AS text) = :experiment",
    "UPDATE runs SET lifecycle_stage = 'active', deleted_time = NULL WHERE run_uuid = :id",
    "UPDATE logged_models SET lifecycle_stage = 'active' WHERE model_id = :id",
)


@dataclass
class Amount:
    count: int = 0
    bytes: int = 0


@dataclass
class Report:
    """A report says what goes, by kind, and why folders are left as they are."""

    deleted: dict[str, Amount] = field(
        default_factory=lambda: {kind: Amount() for kind in (*KINDS, "code", "versions")}
    )
    problems: list[str] = field(default_factory=list)
    restored: list[str] = field(default_factory=list)
    """The deleted runs and models that are still needed. MLflow would not load them from its bin."""
    items: list[str] = field(default_factory=list)
    """The ids of the records and the paths of the objects that go."""


class Collection:
    """One collection of garbage.

    It keeps what registered models name, and what is `in_use`: paths of archives and code, and results of `names_in`.
    If that is None, it keeps all archives, and the runs that may be a schedule's or unfinished.
    """

    def __init__(self, in_use: Sequence[str] | None) -> None:
        self.in_use = in_use
        self.report = Report()
        self.bucket = FreeingBucket()
        self.database = sqlalchemy.create_engine(os.environ["MLFLOW_BACKEND_STORE_URI"], poolclass=sqlalchemy.NullPool)

    def plan(self) -> Report:
        """Returns what `apply` would delete."""
        with _explained():
            going, _ = self._sort_out_bin(None)
            self._count(going)
            self._sweep([record.id for record in going], None, is_plan=True)
        return self.report

    def apply(self, shown: Container[str] | None = None) -> Report:
        """Deletes those `items` of a plan that still nothing needs, or without a plan all that nothing needs."""
        with _explained():
            going, needed = self._sort_out_bin(shown)
            with self.database.begin() as connection:
                for record in needed:
                    for statement in _RESTORE:
                        connection.execute(sqlalchemy.text(statement), record._asdict())
            # The server would look for shared packs once for each run, and keep those of a run that goes later.
            self.bucket.delete(self._count(going))
            teams = self._values("SELECT name FROM workspaces WHERE name != 'default'")
            delete_for_good(going, has_workspaces=bool(teams))
            self._sweep([], shown, is_plan=False)
        return self.report

    def _sort_out_bin(self, shown: Container[str] | None) -> tuple[list[Record], list[Record]]:
        """Returns the records that go, and those that are needed."""
        with self.database.connect() as connection:
            records = [Record(*row) for row in connection.execute(sqlalchemy.text(_BIN))]
        in_use = self._values(_PERHAPS_IN_USE) if self.in_use is None else self.in_use
        names = set(in_use)
        for model in registered_models():
            names |= names_in(f"{model.source} {model.run}")
        # With teams, MLflow lets only its administrator read the folder of an experiment that is gone.
        experiments = {location_of(path).rest.partition("/")[0] for path in in_use}
        needed = [record for record in records if record.is_among(names)]
        self.report.restored = sorted(record.id for record in needed)
        return going_records(records, names, experiments, shown), needed

    def _count(self, going: Sequence[Record]) -> list[str]:
        """Returns the paths of the snapshots of these records, without the packs that other runs share."""
        snapshots: list[str] = []
        for kind in KINDS:
            places = [urlsplit(record.location) for record in going if record.kind == kind]
            folders = [place.path.strip("/") for place in places if place.scheme == "mlflow-artifacts"]
            sizes = {item.path: item.size for folder in folders for item in self.bucket.starting_with(f"{folder}/")}
            paths = sizes.keys() - lent_packs(self.bucket, sizes)
            self.report.deleted[kind] = Amount(len(places), sum(sizes[path] for path in paths))
            snapshots += (path for path in paths if f"/artifacts/{SNAPSHOTS}/" in path)
        self.report.items += (record.id for record in going)
        return sorted(snapshots)

    def _sweep(self, going: list[str], shown: Container[str] | None, *, is_plan: bool) -> None:
        """Finds the unused files as they are once the runs `going` are gone."""

        def used_code(experiment: str) -> list[str]:
            return [*self._values(_CODE, path=f"%{experiment}/code/%", going=going), *(self.in_use or ())]

        limit_memory()
        for folder in experiment_folders(self.bucket):
            try:
                found: dict[str, list[Object]] = {"code": unused_code(self.bucket, folder, used_code, time.time())}
                if self.in_use is not None:
                    found["versions"] = unused_versions(self.bucket, folder, self.in_use, time.time())
                for kind, unused in found.items():
                    sizes = {item.path: item.size for item in unused if shown is None or item.path in shown}
                    if not is_plan:
                        self.bucket.delete(list(sizes))
                    self.report.items += sizes
                    self.report.deleted[kind].count += len(sizes)
                    self.report.deleted[kind].bytes += sum(sizes.values())
            except (BotoCoreError, ClientError, OSError, FormatError) as error:
                self.report.problems.append(f"experiment {folder}: {error}")

    def _values(self, query: str, **parameters: object) -> list[str]:
        with self.database.connect() as connection:
            return [value or "" for value in connection.scalars(sqlalchemy.text(query), parameters)]


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except FormatError as error:
        sys.exit(f"{error}\nRemove the files of that run with `mlops rm`, or delete the run in MLflow.")
    except (BotoCoreError, ClientError, sqlalchemy.exc.OperationalError) as error:
        sys.exit(f"MLflow's database or object store cannot be read: {error}\nSee why: mlops-infra ml status")
