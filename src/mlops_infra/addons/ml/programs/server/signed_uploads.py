"""Signs the URLs with which pods store packs directly. Each is for one pack of one size, and lasts a minute."""

import re

import boto3
from botocore.config import Config
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.operators import is_operator
from mlops_infra.addons.ml.programs.server.room import Room
from mlops_infra.addons.ml.programs.server.workspaces import HEADER, refusal
from mlops_infra.pod.common.direct_transfers import PACK_PATH, UPLOAD_ROUTE
from mlops_infra.pod.snapshots.snapshot import PACK_SIZE

_SECONDS = 60
_TYPE = "application/octet-stream"


def served(room: Room, destination: str, mlflow: ASGIApp) -> ASGIApp:
    """Adds the route. `workspaces.confined` and `operators.identified` must have seen the request before."""
    client = boto3.Session().client("s3", config=Config(signature_version="s3v4"))
    bucket = Bucket(destination, lambda: client)

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        answer = mlflow
        if (scope.get("method"), scope.get("path")) == ("POST", UPLOAD_ROUTE):
            answer = await run_in_threadpool(_answer, room, bucket, Request(scope))
        await answer(scope, receive, send)

    return app


def _answer(room: Room, bucket: Bucket, request: Request) -> ASGIApp:
    path = request.query_params.get("path", "")
    digits = request.query_params.get("size", "")
    pack = PACK_PATH.fullmatch(path)
    if not pack or not re.fullmatch(r"[1-9][0-9]{0,9}", digits) or int(digits) > PACK_SIZE:
        return _bad_request("This route takes the path and the size of a pack.")
    size = int(digits)
    workspace = request.headers.get(HEADER) or "default"
    # An operator manages all experiments of the workspace, so MLflow's own check would add nothing.
    if (pack["team"] or "default") != workspace or not is_operator(workspace):
        return refusal(f"Only an operator of its workspace may change {path}.")
    if why := room.refusal(path, size):
        return _bad_request(why)
    signed = {"Bucket": bucket.name, "Key": bucket.prefix + path, "ContentLength": size, "ContentType": _TYPE}
    url = bucket.client().generate_presigned_url("put_object", signed, ExpiresIn=_SECONDS)
    room.sizes.note_upload(path, size, within=2 * _SECONDS)  # An upload only has to begin in time.
    return JSONResponse({"url": url, "headers": {"Content-Type": _TYPE}})


def _bad_request(message: str) -> ASGIApp:
    return JSONResponse({"error_code": "BAD_REQUEST", "message": message}, 400)
