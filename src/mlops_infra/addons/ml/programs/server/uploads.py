"""Counts what MLflow stores and deletes, and tells its clients when there is no room."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlparse

from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import BAD_REQUEST
from mlflow.store.artifact.s3_artifact_repo import S3ArtifactRepository

from mlops_infra.addons.ml.programs.server.operators import surround
from mlops_infra.addons.ml.programs.server.room import Room

FULL = ("quota is reached", "not allowed for this key")
"""What Garage says at its limit, and after the keeper has stopped all writes."""


def keep_within(room: Room, destination: str) -> None:
    """Refuses uploads beyond a team's quota, and notes all changes. Every route of MLflow ends in these methods."""
    prefix = f"{urlparse(destination).path.strip('/')}/".lstrip("/")

    def check(path: str, size: int | None) -> None:
        if refusal := room.refusal(path, size):
            raise MlflowException(refusal, BAD_REQUEST)

    @contextmanager
    def uploading(path: str, arguments: dict[str, Any]) -> Iterator[None]:
        size = Path(arguments["local_file"]).stat().st_size
        check(path, size)
        yield
        room.sizes.note_upload(path, size)

    @contextmanager
    def signing(path: str, arguments: dict[str, Any]) -> Iterator[None]:
        check(path, None)
        yield
        room.sizes.note_upload(path, 0, within=arguments.get("expiration", 0))

    @contextmanager
    def deleting(path: str, _arguments: dict[str, Any]) -> Iterator[None]:
        try:
            yield
        finally:
            room.sizes.note_deletion([path])

    surround("_upload_file", uploading, prefix)
    surround("delete_artifacts", deleting, prefix)
    for name in ("create_presigned_upload_url", "create_multipart_upload", "complete_multipart_upload"):
        surround(name, signing, prefix)


def explain_refusals(room: Room) -> None:
    """Says that the object store is full. MLflow itself answers with a bare 500, which its clients retry."""
    upload = S3ArtifactRepository._upload_file

    def upload_or_explain(*words: object, **named: object) -> None:
        try:
            upload(*words, **named)
        except Exception as error:
            if not any(text in str(error) for text in FULL):
                raise
            raise MlflowException(room.why_full(), BAD_REQUEST) from error

    S3ArtifactRepository._upload_file = upload_or_explain
