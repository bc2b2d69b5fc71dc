"""Lets only operators change the artifacts of `mlops`, whoever manages their experiment.

It checks where MLflow turns to the store, because every route ends there, with the key that it really writes.
"""

import functools
import posixpath
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from inspect import signature
from typing import Any

from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import PERMISSION_DENIED
from mlflow.server import auth, handlers
from mlflow.store.artifact.s3_artifact_repo import S3ArtifactRepository
from starlette.datastructures import MutableHeaders
from starlette.types import ASGIApp, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.protected import Protection
from mlops_infra.addons.ml.programs.server.workspaces import login_in

ROLE = "mlops-infra-operator"
_SECONDS = 5
"""How long a role is remembered: as long as MLflow remembers a password."""
_LOGIN: ContextVar[bytes] = ContextVar("login", default=b"")


def identified(mlflow: ASGIApp) -> ASGIApp:
    """Makes the login of each request known to the checks."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        _LOGIN.set(login_in(MutableHeaders(scope=scope)) if "headers" in scope else b"")
        await mlflow(scope, receive, send)

    return app


def protect(bucket: Bucket) -> None:
    protection = Protection(bucket, is_operator, _is_tagged)

    @contextmanager
    def checked(refuses: Callable[[str], bool], path: str, _arguments: dict[str, Any]) -> Iterator[None]:
        if refuses(path):
            message = (
                f"Only an operator may change {path}, because `mlops` keeps the files of its runs there. Use "
                "another name, or ask for a grant from `mlops-infra access kubeconfig --role operator`."
            )
            raise MlflowException(message, PERMISSION_DENIED)
        yield

    multipart = (f"{step}_multipart_upload" for step in ("create", "complete", "abort"))
    for name in ("_upload_file", "create_presigned_upload_url", *multipart):
        surround(name, functools.partial(checked, protection.refuses_writing), bucket.prefix)
    surround("delete_artifacts", functools.partial(checked, protection.refuses_deleting), bucket.prefix)


def surround(name: str, context: Callable[[str, dict[str, Any]], AbstractContextManager[None]], prefix: str) -> None:
    """Runs a method of MLflow's repository in a context, which gets its path below `prefix`, and its arguments."""
    method = getattr(S3ArtifactRepository, name)
    parameters = signature(method)

    @functools.wraps(method)
    def surrounded(*words: object, **named: object) -> object:
        call = parameters.bind(*words, **named)
        call.apply_defaults()
        with context(key_of(**call.arguments).removeprefix(prefix), call.arguments):
            return method(*words, **named)

    setattr(S3ArtifactRepository, name, surrounded)


def key_of(
    self: S3ArtifactRepository, key: str = "", artifact_path: str | None = None, local_file: str = "", **_: object
) -> str:
    """Returns the key that a method of MLflow makes of these arguments."""
    _, folder = self.parse_s3_compliant_uri(self.artifact_uri)
    return key or posixpath.join(folder, artifact_path or "", posixpath.basename(local_file))


def is_operator(workspace: str) -> bool:
    name, _, password = _LOGIN.get().decode(errors="replace").partition(":")
    # MLflow has just checked a login, but it knows other kinds than this header.
    user = auth._authenticate_cached(name, password) if name else None
    if user is None:
        return False
    return user.is_admin or _has_role(user.id, workspace, time.monotonic() // _SECONDS)


@functools.lru_cache(256)
def _has_role(user: int, workspace: str, _period: float) -> bool:
    return any(role.name == ROLE for role in auth.store.list_user_roles_for_workspace(user, workspace))


def _is_tagged(run: str) -> bool:
    try:
        return "mlops.id" in handlers._get_tracking_store().get_run(run).data.tags
    except MlflowException as error:
        if error.error_code != "RESOURCE_DOES_NOT_EXIST":
            raise
        return False
