"""The copies of weights in a namespace's bucket, for `mlops usage`."""

from __future__ import annotations

import time
from collections import Counter
from dataclasses import dataclass

from mlops_infra.client.base.session import Session
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.s3 import Bucket
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.node_cache.weight_copies import FOLDER, copy_with, names_copy, read_users, teams_as_user

_OUTDATED = 600
_TRY_AGAIN = "Try again, or ask your administrator to run `mlops-infra doctor`."


@dataclass(frozen=True, slots=True)
class Copy:
    """A copy of a model's weights. `used_by` has entries such as `endpoint vision/chat`."""

    url: str
    bytes: int
    used_by: list[str]


def list_copies(session: Session) -> list[Copy]:
    """Returns the largest first. Raises InfraError."""
    name = session.settings.bucket
    if not name or "AWS_ENDPOINT_URL" not in session.login.variables:
        return []
    sizes: Counter[str] = Counter()
    try:
        for entry in Bucket(name, session.login.variables, retry_seconds=0).entries(f"{FOLDER}/", 1000):
            if url := copy_with(f"s3://{name}/{entry.key}"):
                sizes[url] += entry.size
    except RequestError as error:
        raise InfraError(f"The copies of weights cannot be listed: {error}", remedy=_TRY_AGAIN) from None
    if not sizes:
        return []
    users = read_users(session.items_in_workspace)
    if session.settings.namespaces:
        try:
            users.append(teams_as_user(session.api, since=time.time() - _OUTDATED))
        except RequestError as error:
            raise InfraError(f"The users of weights cannot be listed: {error}", remedy=_TRY_AGAIN) from None
    return [
        Copy(url, size, sorted({user.title for user in users if names_copy(user.text, url)}))
        for url, size in sizes.most_common()
    ]
