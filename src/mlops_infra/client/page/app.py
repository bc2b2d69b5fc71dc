"""The routes of the page's server."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from pathlib import Path

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp

from mlops_infra.client.base.session import ForbiddenError, Session
from mlops_infra.client.page.assets import static_files
from mlops_infra.client.page.files import Downloads
from mlops_infra.client.page.guard import Guard
from mlops_infra.client.page.parts import Parts
from mlops_infra.client.page.reads import Reading, Reads, as_infra_error
from mlops_infra.common.json_types import Json
from mlops_infra.errors import ConfigError, InfraError, UnreachableError, UsageError
from mlops_infra.pod.contract.names import SETTINGS_MAP

_MEDIA_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
"""Python would take them from the registry of Windows, which is often wrong about scripts."""
_Endpoint = Callable[[Request], Response]


def create_app(session: Session, token: str, mlflow_url: str = "") -> ASGIApp:
    parts = Parts(session, mlflow_url)
    downloads = Downloads(session)
    answers = _Answers(session, parts)
    readings: dict[str, Callable[[Request], Reading]] = {
        "grant": lambda _: parts.grant(),
        "cards": lambda _: parts.cards(),
        "queue": lambda _: parts.queue(),
        "runs": lambda _: parts.runs(),
        "history": lambda asked: parts.history(_query(asked, "q").strip(), _query(asked, "cursor")),
        "schedules": lambda _: parts.schedules(),
        "endpoints": lambda _: parts.endpoints(),
        "hours": lambda asked: parts.hours(_days(asked)),
        "storage": lambda _: parts.storage(),
        "weights": lambda _: parts.weights(),
        "points": lambda asked: parts.points(_query(asked, "run"), _query(asked, "key"), _query(asked, "last")),
        "runs/{id}": lambda asked: parts.run(_id(asked)),
        "runs/{id}/log": lambda asked: parts.log(_id(asked), _query(asked, "name")),
        "runs/{id}/metrics": lambda asked: parts.metrics(_id(asked)),
        "runs/{id}/files": lambda asked: parts.files(_id(asked)),
        "runs/{id}/logged": lambda asked: parts.logged(_id(asked)),
        "runs/{id}/trials": lambda asked: parts.trials(_id(asked)),
    }
    actions: dict[str, Callable[[Request], Reading]] = {
        "runs/{id}/stop": lambda asked: Reading(parts.stop(_id(asked))),
        "runs/{id}/ticket": lambda asked: Reading(downloads.issue(parts.known_run(_id(asked)), _query(asked, "path"))),
    }
    routes = [Route(f"/api/{path}", answers.endpoint(read)) for path, read in readings.items()]
    routes += (Route(f"/api/{path}", answers.endpoint(act), methods=["POST"]) for path, act in actions.items())
    routes.append(Route("/download/{ticket}", lambda asked: downloads.redeem(asked.path_params["ticket"])))
    for name, content in static_files().items():
        routes.append(Route(f"/{name.removesuffix('index.html')}", _static(content, _MEDIA_TYPES[Path(name).suffix])))
    return Guard(Starlette(routes=routes), token)


class _Answers:
    """Turns readings into answers, for as long as the platform accepts the grant."""

    def __init__(self, session: Session, parts: Parts) -> None:
        self._session = session
        self._parts = parts
        self._checks = Reads()
        self._was_accepted = False

    def endpoint(self, work: Callable[[Request], Reading]) -> _Endpoint:
        def answer(request: Request) -> Response:
            # The check runs beside the work, and so adds no time to it.
            check = self._checks.get("grant", self._check_grant)
            try:
                reading = work(request)
            except Exception as error:
                reading = Reading(error=as_infra_error(error))
            refusal = check.reading(0.5).error
            if isinstance(refusal, ForbiddenError | ConfigError):
                self._parts.forget()
                return _json({"error": _error_shape(refusal)}, 403)
            return _json(_reading_shape(reading), 200)

        return answer

    def _check_grant(self) -> None:
        self._session.login.refuse_expired()
        try:
            self._session.api("GET", f"configmaps/{SETTINGS_MAP}")
        except ForbiddenError as error:
            if not self._was_accepted:
                raise
            # Neither the role nor the namespace can be the cause.
            raise ForbiddenError("Your grant was revoked", details=error.details, remedy=error.remedy) from None
        self._was_accepted = True


def _reading_shape(reading: Reading) -> Json:
    return {
        "data": reading.data,
        "age": reading.time and time.time() - reading.time,
        "error": reading.error and _error_shape(reading.error),
        "is_late": reading.is_late,
    }


def _error_shape(error: InfraError) -> Json:
    texts = {"brief": error.brief, "details": error.details, "cause": error.cause, "remedy": error.remedy}
    return {**texts, "is_unreachable": isinstance(error, UnreachableError)}


def _json(shape: Json, status: int) -> Response:
    # As ASCII, because the name of a file need not be valid Unicode.
    return Response(json.dumps(shape), status, media_type="application/json")


def _static(content: bytes, media_type: str) -> Callable[[Request], object]:
    async def answer(_: Request) -> Response:
        return Response(content, media_type=media_type)

    return answer


def _query(request: Request, name: str) -> str:
    return str(request.query_params.get(name, ""))


def _id(request: Request) -> str:
    id_: str = request.path_params["id"]
    if not re.fullmatch(r"[0-9a-f]{8}", id_):
        raise UsageError(f"{id_} is not the id of a run", remedy="Search for it among the runs.")
    return id_


def _days(request: Request) -> int:
    text = _query(request, "days")
    if not (re.fullmatch(r"[0-9]{1,3}", text) and 1 <= int(text) <= 400):
        raise UsageError("The number of days must be between 1 and 400")
    return int(text)
