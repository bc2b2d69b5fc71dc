"""Keeps MLflow from opening places that its users choose.

MLflow opens the location of an experiment or a model version with its own key and on its own disk, whoever named it.
"""

import os
from urllib.parse import urlparse

from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import PERMISSION_DENIED
from mlflow.server import handlers
from mlflow.store.artifact.artifact_repository_registry import _artifact_repository_registry as repositories
from mlflow.utils.workspace_context import get_request_workspace

INDIRECT = ("mlflow-artifacts", "models", "runs")
"""Schemes that lead to another location, which is checked in turn."""
PROMPTS = ("dummy-source", "prompt-template")
"""What clients give as the source of a prompt, which has no files."""


def is_in_workspace(path: str) -> bool:
    """Whether the request may open this part of MLflow's folder. Where MLflow opens all of it, it checks each path."""
    first, second, *_ = *(part for part in path.split("/") if part not in ("", ".")), "", ""
    if not first:
        return True
    owner = second if first == "workspaces" else "default"
    return owner == (get_request_workspace() or "default")


def confine(destination: str) -> None:
    """Refuses new locations outside `destination`, MLflow's folder, and opens none that the database already has."""
    # MLflow itself checks that such a source lies in the run or the model that the version names.
    sources = "|".join((*(f"{scheme}:/" for scheme in INDIRECT), *(f"{name}$" for name in PROMPTS)))
    os.environ["MLFLOW_CREATE_MODEL_VERSION_SOURCE_VALIDATION_REGEX"] = f"^({sources})"
    store, folder = handlers._get_tracking_store(), destination.rstrip("/") + "/"
    create, repository = store.create_experiment, repositories.get_artifact_repository

    def create_in_own_folder(name: str, artifact_location: str | None = None, tags: object = None) -> object:
        # Also a location in MLflow's folder is refused: it may be that of somebody else's experiment.
        if artifact_location:
            raise MlflowException("This server chooses the artifact location: leave it empty.", PERMISSION_DENIED)
        return create(name, None, tags)

    def own_repository(artifact_uri: str, *others: object, **named: object) -> object:
        is_inside = f"{artifact_uri}/".startswith(folder) and ".." not in artifact_uri.split("/")
        if not is_inside and urlparse(artifact_uri).scheme not in INDIRECT:
            raise MlflowException(f"This server opens only its own artifacts, not {artifact_uri}.", PERMISSION_DENIED)
        if is_inside and not is_in_workspace(artifact_uri[len(folder) :]):
            raise MlflowException(f"{artifact_uri} belongs to another workspace.", PERMISSION_DENIED)
        return repository(artifact_uri, *others, **named)

    store.create_experiment = create_in_own_folder
    repositories.get_artifact_repository = own_repository
