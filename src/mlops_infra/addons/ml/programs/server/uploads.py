"""Tells MLflow's clients when the object store is full. MLflow itself answers with a bare 500, which they retry."""

from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import BAD_REQUEST
from mlflow.store.artifact.s3_artifact_repo import S3ArtifactRepository

FULL = ("quota is reached", "not allowed for this key")
"""What Garage says at its limit, and after the keeper has stopped all writes."""


def explain_refusals() -> None:
    upload = S3ArtifactRepository._upload_file

    def upload_or_explain(*words: object, **named: object) -> None:
        try:
            upload(*words, **named)
        except Exception as error:
            if not any(text in str(error) for text in FULL):
                raise
            message = "The object store is full. Its administrator can see why with `mlops-infra ml status`."
            raise MlflowException(f"{message} It said: {error}", BAD_REQUEST) from error

    S3ArtifactRepository._upload_file = upload_or_explain
