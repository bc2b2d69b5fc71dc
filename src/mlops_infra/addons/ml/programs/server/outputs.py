"""Puts the view of a run's snapshots into MLflow, for all routes that list or send artifacts.

It sits below MLflow's checks of the login, the path and the workspace, where MLflow turns to the store. MLflow would
copy a file to its disk there. So it is told that the file is missing, and its answer is replaced by the content.
"""

import asyncio
import posixpath
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from itertools import chain

from botocore.exceptions import BotoCoreError, ClientError
from mlflow.entities import FileInfo
from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import BAD_REQUEST, RESOURCE_DOES_NOT_EXIST, TEMPORARILY_UNAVAILABLE
from mlflow.server import handlers
from mlflow.store.artifact.s3_artifact_repo import S3ArtifactRepository
from mlflow.utils.mime_type_utils import _guess_mime_type
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.outputs_view import (
    BusyError,
    Content,
    Place,
    UnreadableError,
    View,
    asked_range,
    place_of,
)
from mlops_infra.addons.ml.programs.server.shared_packs import real_path
from mlops_infra.pod.snapshots.snapshot import FormatError


@dataclass
class Download:
    """The file of the view that MLflow lets a request read. With `by_url` it asks for a URL only to learn that."""

    by_url: bool
    content: Content | None = None


_DOWNLOAD: ContextVar[Download | None] = ContextVar("download", default=None)


class Artifacts(S3ArtifactRepository):  # type: ignore[misc]  # MLflow is not installed beside mypy
    """MLflow's folder with the view. A real object wins a clash."""

    def __init__(self, destination: str) -> None:
        super().__init__(destination)
        self.bucket = Bucket(destination, self._get_s3_client)
        self.view = View(self.bucket)

    def list_artifacts(self, path: str | None = None) -> list[FileInfo]:
        real: list[FileInfo] = super().list_artifacts(path)
        if not path or not (place := place_of(path)):
            return real
        with _explained(place):
            more = self.view.additions(place, {posixpath.basename(info.path): info.file_size for info in real})
        shown = (FileInfo(posixpath.join(path, name), size is None, size) for name, size in more.items())
        return sorted((*real, *shown), key=lambda info: info.path)

    def download_artifacts(self, artifact_path: str, dst_path: str | None = None) -> object:
        self._divert(artifact_path, is_for_url=False)
        return super().download_artifacts(self._real_path(artifact_path), dst_path)

    def get_download_presigned_url(self, artifact_path: str, expiration: int = 300) -> object:
        # After a 404 MLflow's client asks the server itself for the file.
        self._divert(artifact_path, is_for_url=True)
        return super().get_download_presigned_url(self._real_path(artifact_path), expiration)

    def _real_path(self, path: str) -> str:
        try:
            return real_path(self.bucket, path)
        except FormatError as error:
            raise MlflowException(str(error), BAD_REQUEST) from None

    def _divert(self, path: str, *, is_for_url: bool) -> None:
        """Raises for a path in `outputs` that is no real object. A file of the view is noted for the request."""
        place = place_of(path)
        if not place or not place.names or self.bucket.has(path):
            return
        with _explained(place):
            node = self.view.find(place)
        if not isinstance(node, tuple):
            raise MlflowException(f"There is no file {path}.", RESOURCE_DOES_NOT_EXIST)
        if (download := _DOWNLOAD.get()) and download.by_url == is_for_url:
            download.content = Content(place, node)
        raise MlflowException(f"{path} is a part of a snapshot, and has no URL of its own.", RESOURCE_DOES_NOT_EXIST)


def show(destination: str) -> Bucket:
    """Gives MLflow the view, and returns the folder that it reads."""
    artifacts = Artifacts(destination)
    handlers._artifact_repo = artifacts
    return artifacts.bucket


@contextmanager
def noting(*, by_url: bool) -> Iterator[Download]:
    """Learns which file of the view MLflow is asked for within this block."""
    token = _DOWNLOAD.set(download := Download(by_url))
    try:
        yield download
    finally:
        _DOWNLOAD.reset(token)


def served(mlflow: ASGIApp) -> ASGIApp:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        replaced: list[Message] = []

        async def send_or_keep(message: Message) -> None:
            if replaced or (download.content and message.get("status") == 404):
                replaced.append(message)
            else:
                await send(message)

        with noting(by_url=False) as download:
            await mlflow(scope, receive, send_or_keep)
        if replaced and download.content:
            response = await answer(download.content, scope, replaced[0])
            await response(scope, receive, send)

    return app


async def answer(content: Content, scope: Scope, start: Message) -> Response:
    """Returns the file instead of MLflow's answer, which began with `start`."""
    asked, size, name = Headers(scope=scope), content.size, content.place.names[-1]
    headers = MutableHeaders(raw=start["headers"])  # with MLflow's protections for browsers
    del headers["Content-Length"], headers["Content-Type"]
    # A client with `If-Range` has a part of some version, and nothing tells which.
    part = None if "If-Range" in asked else asked_range(asked.get("Range", ""), size)
    if part is not None and not part:
        return Response(status_code=416, headers={**headers, "Content-Range": f"bytes */{size}"})
    chunks = handlers._artifact_repo.view.chunks(content, part or range(size))
    try:
        first = await asyncio.to_thread(next, chunks, b"")
    except (BotoCoreError, ClientError, OSError, FormatError) as error:
        message = f"{name} cannot be read from its snapshot: {error}. If the run has just replaced it, try again."
        return JSONResponse({"error_code": "TEMPORARILY_UNAVAILABLE", "message": message}, 503, headers)
    headers["Content-Type"] = _guess_mime_type(name)
    headers["Content-Disposition"] = handlers._content_disposition_attachment(name)
    headers["X-Content-Type-Options"] = "nosniff"
    headers["Accept-Ranges"] = "bytes"
    if part:
        headers["Content-Range"] = f"bytes {part.start}-{part.stop - 1}/{size}"
        headers["Content-Length"] = str(len(part))
    if scope["method"] == "HEAD":
        chunks.close()
    # A whole file goes without its length: every client notices a missing last chunk, but not every one a short body.
    return StreamingResponse(chain([first], chunks), 206 if part else 200, headers)


@contextmanager
def _explained(place: Place) -> Iterator[None]:
    try:
        yield
    except UnreadableError as error:
        message = f"The snapshots in {place.artifacts} cannot be shown here: {error}. Try `mlops pull`."
        raise MlflowException(message, BAD_REQUEST) from None
    except BusyError:
        raise MlflowException("The server is reading other snapshots. Try again.", TEMPORARILY_UNAVAILABLE) from None
