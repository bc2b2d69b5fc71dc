"""The store as those programs reach it that free room. Run as a program, it answers one request of `mlops rm`."""

import json
import os
import resource
import sys
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from typing import NamedTuple

import boto3
import sqlalchemy
from botocore.exceptions import BotoCoreError, ClientError

from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.removal import remove
from mlops_infra.addons.ml.programs.server.run_files import Workspace
from mlops_infra.addons.ml.programs.server.sizes import stored_sizes
from mlops_infra.pod.common.removal import Answer
from mlops_infra.pod.contract.model_sources import runs_with_results_in
from mlops_infra.pod.contract.store_needs import run_in
from mlops_infra.pod.snapshots.snapshot import FormatError

FAILURES = (BotoCoreError, ClientError, OSError, FormatError, sqlalchemy.exc.OperationalError)
_MEMORY = 2**30
_VERSIONS = """
    SELECT 'models:/' || name || '/' || version, COALESCE(storage_location, source, ''), COALESCE(run_id, '')
    FROM model_versions WHERE current_stage IS DISTINCT FROM 'Deleted_Internal'
"""
"""For a source such as models:/NAME@ALIAS, MLflow has stored where that led. A deleted version still has that."""


class RegisteredModel(NamedTuple):
    """A version of a registered model. `source` is where MLflow loads it from, and `run` has made it."""

    uri: str
    source: str
    run: str


class FreeingBucket(Bucket):
    """MLflow's folder, with a key that Garage accepts also on a nearly full disk. Other stores have only one key."""

    def __init__(self) -> None:
        client = boto3.client(
            "s3",
            aws_access_key_id=os.environ.get("FREEING_KEY_ID"),
            aws_secret_access_key=os.environ.get("FREEING_KEY_SECRET"),
        )
        super().__init__(os.environ["ARTIFACTS"], lambda: client)

    def delete(self, paths: Sequence[str]) -> None:
        try:
            super().delete(paths)
        finally:
            stored_sizes().note_deletion(paths)


def limit_memory() -> None:
    """Users write the lists, and the server runs in the same pod."""
    resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY, _MEMORY))


@contextmanager
def locked(root: str) -> Iterator[None]:
    """Lets one program at a time change the lists of a workspace. The lock ends with its connection."""
    url = os.environ["MLFLOW_BACKEND_STORE_URI"]
    engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool, isolation_level="AUTOCOMMIT")
    with engine.connect() as database:
        database.execute(
            sqlalchemy.text("SELECT pg_advisory_lock(:key)"), {"key": zlib.crc32(f"lists {root}".encode())}
        )
        yield


def registered_models() -> list[RegisteredModel]:
    """Returns the versions in all workspaces."""
    engine = sqlalchemy.create_engine(os.environ["MLFLOW_BACKEND_STORE_URI"], poolclass=sqlalchemy.NullPool)
    with engine.connect() as database:
        return [RegisteredModel(*row) for row in database.execute(sqlalchemy.text(_VERSIONS))]


def _refusal_for_models(folders: Sequence[str]) -> Answer | None:
    """The server checks this too, because a schedule keeps the client that has set it up."""
    for model in registered_models():
        if runs := runs_with_results_in(model.source).intersection(map(run_in, folders)):
            return Answer(problem=f"{model.uri} needs the files of the run {min(runs)}")
    return None


def main() -> None:
    limit_memory()
    asked = json.load(sys.stdin)
    try:
        with locked(asked["root"]):
            workspace = Workspace(FreeingBucket(), asked["root"], asked["in_use"], asked["since"])
            refusal = _refusal_for_models(asked["folders"])
            answer = refusal or remove(workspace, asked["folders"], asked["paths"], asked["version"])
    except FAILURES as error:
        answer = Answer(problem=str(error))
    json.dump(asdict(answer), sys.stdout)


if __name__ == "__main__":
    main()
