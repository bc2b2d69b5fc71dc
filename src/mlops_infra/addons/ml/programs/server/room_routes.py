"""The routes that report room and usage, and the threads that keep the sizes up to date."""

import json
import os
from dataclasses import asdict
from datetime import datetime
from functools import partial

import botocore.session
from mlflow.server import auth
from starlette.concurrency import run_in_threadpool
from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.room import Room
from mlops_infra.addons.ml.programs.server.sizes import UnknownError, stored_sizes
from mlops_infra.addons.ml.programs.server.usage import usage_of
from mlops_infra.addons.ml.programs.server.workspaces import GRANTED, HEADER, login_in, refusal
from mlops_infra.pod.common.background import repeat_in_background
from mlops_infra.pod.common.text import say
from mlops_infra.pod.contract.store_room import REPORT_ROUTE, ROOM_ROUTE, USAGE_ROUTE

_ROUTES = {("GET", ROOM_ROUTE), ("GET", USAGE_ROUTE), ("POST", REPORT_ROUTE)}


def start_counting(destination: str) -> Room:
    session = botocore.session.get_session()
    # botocore's own parser of times takes most of the CPU of a listing.
    session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=lambda _: datetime.now())
    client = session.create_client("s3")
    bucket = Bucket(destination, lambda: client)
    sizes = stored_sizes()
    sizes.create_tables()

    def report(failure: str) -> None:
        say(f"the artifacts could not be counted: {failure}")

    repeat_in_background(partial(sizes.count_changed, bucket), report, seconds=4, seconds_after_failure=4)
    repeat_in_background(partial(sizes.count_all, bucket), report, seconds=6 * 3600, seconds_after_failure=30)
    return Room(sizes, has_limits="STORE_HAS_LIMITS" in os.environ)


def served(room: Room, mlflow: ASGIApp) -> ASGIApp:
    """Adds the routes. `workspaces.confined` must have seen the request before."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        answer = mlflow
        if (scope.get("method"), scope.get("path")) in _ROUTES:
            try:
                answer = await _answer(room, Request(scope, receive))
            except UnknownError as error:
                answer = JSONResponse({"error_code": "TEMPORARILY_UNAVAILABLE", "message": str(error)}, 503)
        await answer(scope, receive, send)

    return app


async def _answer(room: Room, request: Request) -> ASGIApp:
    headers = MutableHeaders(scope=request.scope)
    login = login_in(headers)
    name, _, password = login.decode(errors="replace").partition(":")
    user = await run_in_threadpool(auth._authenticate_cached, name, password) if name else None
    if user is None:
        return JSONResponse({"error_code": "UNAUTHENTICATED", "message": "This login is not valid."}, 401)
    if request.scope["path"] == REPORT_ROUTE:
        if not user.is_admin:
            return refusal("Only the keeper reports on the object store.")
        return JSONResponse(await run_in_threadpool(room.take_report, json.loads(await request.body())))
    workspace = headers.get(HEADER) or "default"
    if workspace != "default" and not user.is_admin and not GRANTED.match(login):
        return refusal(f"This login is no grant of the team {workspace}.")
    if request.scope["path"] == USAGE_ROUTE:
        return JSONResponse(await run_in_threadpool(usage_of, room, workspace))
    return JSONResponse(asdict(await run_in_threadpool(room.left_for, workspace)))
