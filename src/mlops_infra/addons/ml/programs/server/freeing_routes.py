"""The route of `mlops rm`, and MLflow's own deletions. Both spare shared packs, and work while the store is full."""

import asyncio
import json
import os
import re
import subprocess
import sys
import time

from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import BAD_REQUEST
from mlflow.store.artifact.s3_artifact_repo import S3ArtifactRepository
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server import freeing, operators
from mlops_infra.addons.ml.programs.server.protected import location_of
from mlops_infra.addons.ml.programs.server.shared_packs import RUN, delete_except_lent
from mlops_infra.addons.ml.programs.server.workspaces import HEADER, refusal
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.removal import REMOVE_ROUTE
from mlops_infra.pod.snapshots.snapshot import FormatError

_AT_ONCE = 2
_AGE_OF_NEEDS = 2
"""The seconds before its request at which a client has asked Kubernetes what is in use."""


def spare_lent_packs() -> None:
    """Replaces MLflow's deletion, which `mlflow gc` uses too. This has to come before all that wraps it."""
    bucket = freeing.FreeingBucket()

    def delete_artifacts(self: S3ArtifactRepository, artifact_path: str | None = None) -> None:
        key = operators.key_of(self, artifact_path=artifact_path)
        try:
            delete_except_lent(bucket, key.removeprefix(bucket.prefix))
        except FormatError as error:
            message = f"Another run may share these files. {error}. Remove the files of that run with `mlops rm`."
            raise MlflowException(message, BAD_REQUEST) from None

    S3ArtifactRepository.delete_artifacts = delete_artifacts


def served(mlflow: ASGIApp) -> ASGIApp:
    """Adds the route. `workspaces.confined` and `operators.identified` must have seen the request before."""
    programs = asyncio.Semaphore(_AT_ONCE)

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        answer = mlflow
        if (scope.get("method"), scope.get("path")) == ("POST", REMOVE_ROUTE):
            answer = await _answer(Request(scope, receive), programs)
        await answer(scope, receive, send)

    return app


async def _answer(request: Request, programs: asyncio.Semaphore) -> ASGIApp:
    workspace = request.headers.get(HEADER) or "default"
    if not await asyncio.to_thread(operators.is_operator, workspace):
        return refusal("Only a valid grant of an operator may remove the files of runs.")
    # A form on another site could send any other type with a browser's login.
    if request.headers.get("Content-Type") != "application/json":
        return refusal("The request has to be JSON.")
    try:
        order = json.dumps(_order_of(await request.json(), workspace)).encode()
    except (ValueError, LookupError, TypeError) as error:
        return JSONResponse({"error_code": "BAD_REQUEST", "message": f"The request is not valid: {error}"}, 400)
    command = [sys.executable, "-X", f"pycache_prefix={os.environ.get('COMPILED_IN', '')}", "-m", freeing.__name__]
    async with programs:
        said = await asyncio.to_thread(subprocess.check_output, command, input=order)
    return Response(said, media_type="application/json")


def _order_of(asked: Json, workspace: str) -> Json:
    """Returns what the program gets. Raises ValueError for a folder that is not a run's in this workspace."""
    root = "" if workspace == "default" else f"workspaces/{workspace}/"
    for folder in asked["folders"]:
        if not re.fullmatch(RUN, folder) or location_of(folder).root not in ("", root):
            raise ValueError(f"{folder} is not the folder of a run in the workspace {workspace}")
    return {
        "root": root,
        "folders": sorted({root + location_of(folder).rest for folder in asked["folders"]}),
        "paths": list(map(str, asked["paths"])),
        "in_use": list(map(str, asked["in_use"])),
        "version": str(asked["version"]),
        "since": time.time() - _AGE_OF_NEEDS,
    }
