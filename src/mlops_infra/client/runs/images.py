"""Asks a registry from this machine which image a tag names. That is faster than a node, which has to pull it."""

from __future__ import annotations

import base64
import re
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from mlops_infra.client.base.session import Session
from mlops_infra.common.image_name import ImageName
from mlops_infra.common.registry import Endpoint, HttpRequest, HttpResponse, Resolved, complete, look_up, origin_of
from mlops_infra.common.tls import client_context
from mlops_infra.errors import InfraError

if TYPE_CHECKING:
    import httpx

_NAME = re.compile(r"[\w.-]+(:\d+)?(/[a-z0-9][a-z0-9._-]*)+(:\w[\w.-]*)?(@\w+:\w+)?", re.ASCII)


def digest_of(session: Session, image: str) -> str:
    """Returns the digest of a tag, or nothing if this machine cannot learn what the nodes would pull."""
    answer = _ask_registry(session, ImageName.of(image))
    return answer.digest if answer and re.fullmatch(r"sha256:[0-9a-f]{64}", answer.digest) else ""


def refuse_deleted_image(session: Session, image: str, id_: str) -> None:
    """Raises InfraError if the registry says that the image of this run is gone. Otherwise its pod will tell."""
    name = ImageName.of(image)
    answer = _ask_registry(session, name) if name.digest else None
    if answer and answer.state == "missing":
        tag = image.partition("@")[0]
        raise InfraError(
            f"The image of {id_} is gone from its registry: {image}",
            cause="A registry may delete an image whose tag has been pushed again.",
            remedy=f"Push that image again, or give the command with today's image: --image {tag}",
        )


def _ask_registry(session: Session, name: ImageName) -> Resolved | None:
    """Returns None where the nodes may get another answer than this machine. An invalid name is left to them too."""
    variables = session.login.variables
    login = ""
    ca_file = None
    if not _NAME.fullmatch(str(name)):
        return None
    if name.registry == variables.get("REGISTRY"):
        credentials = f"{variables['REGISTRY_USER']}:{variables['REGISTRY_PASSWORD']}"
        login = f"Basic {base64.b64encode(credentials.encode()).decode()}"
        ca_file = variables.get("REGISTRY_CA")
    elif {name.registry, "_default"} & {*session.settings.mirrored} or name.registry.startswith(("localhost", "127.")):
        return None
    import httpx  # Only here, because it would delay each run.

    with httpx.Client(verify=client_context(ca_file), timeout=httpx.Timeout(5, connect=1.5)) as client:
        lookup = look_up(name, [Endpoint(f"{origin_of(name.registry)}/v2", login)])
        return complete([lookup], partial(_send, client))[0][0]


def _send(client: httpx.Client, requests: Sequence[HttpRequest]) -> list[HttpResponse]:
    import httpx

    (request,) = requests
    try:
        answer = client.request(request.method, request.url, headers=request.headers)
    except (httpx.HTTPError, httpx.InvalidURL) as error:
        return [HttpResponse(0, error=str(error))]
    return [HttpResponse(answer.status_code, dict(answer.headers), answer.content)]
