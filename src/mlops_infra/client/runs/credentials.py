"""The credentials among the values of `--env`. Viewers can read a stored recipe, so a Secret keeps them for `--again`.

Which values are credentials is a guess. A value that is wrongly taken for one still reaches every repetition.
"""

from __future__ import annotations

import hmac
import json
import os
import time
from contextlib import suppress
from dataclasses import replace
from datetime import datetime

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.pod.contract.credentials import is_credential
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.run_login import PASSWORD, TICKET_VARIABLE, USER, grant_in, id_of_user
from mlops_infra.pod.contract.secret_files import CREDENTIALS_LABEL, CREDENTIALS_TAG
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.jobs.trials import with_places_filled
from mlops_infra.pod.jobs.variables import texts_of

_UNTIL = "mlops/credentials-until"
"""The label of such a Secret with its end, in seconds since 1970."""
_DAYS_INSIDE_A_RUN = 30
_REPEATABLE = ("run", "sweep", "schedule")
_EACH = "mlops.each."


def credentials_of(recipe: Recipe) -> dict[str, str]:
    return {name: value for name, value in sorted(recipe.env.items()) if is_credential(name, value)}


def with_credentials_tag(session: Session, recipe: Recipe) -> Recipe:
    credentials = credentials_of(recipe)
    if not credentials:
        return recipe
    # One Secret serves all runs with these values. With a key, nobody can try passwords against its name.
    digest = hmac.new(session.login.variables[PASSWORD].encode(), json.dumps(credentials).encode(), "sha256")
    tag = " ".join([f"credentials-{digest.hexdigest()[:20]}", *credentials])
    return replace(recipe, tags=recipe.tags | {CREDENTIALS_TAG: tag})


def store_credentials(session: Session, recipe: Recipe) -> None:
    """Creates the Secret that the recipe's tag names, and deletes the expired ones. It lasts as long as its grant."""
    if CREDENTIALS_TAG not in recipe.tags or recipe.kind not in _REPEATABLE:
        return
    grant = id_of_user(session.login.variables[USER])
    if outer_run():
        grant = grant_in(os.environ.get(TICKET_VARIABLE, "")) or grant
        until = time.time() + _DAYS_INSIDE_A_RUN * 86400
    else:
        until = datetime.fromisoformat(session.login.expires).timestamp()
    session.api("DELETE", "secrets", labelSelector=f"{_UNTIL}<{int(time.time())}")
    name = recipe.tags[CREDENTIALS_TAG].split()[0]
    labels = {CREDENTIALS_LABEL: grant, _UNTIL: str(int(until))}
    with suppress(ExistsError):
        session.api("POST", "secrets", manifest("Secret", name, labels, stringData=credentials_of(recipe)))


def with_stored_credentials(session: Session, recipe: Recipe) -> Recipe:
    """Returns a stored recipe with all its `env`. If their Secret is gone, the credentials come from the shell."""
    if CREDENTIALS_TAG not in recipe.tags:
        return recipe
    tags = dict(recipe.tags)
    secret, *names = tags.pop(CREDENTIALS_TAG).split()
    stored = texts_of(session.api("GET", f"secrets/{secret}") or {})
    # The runs of a sweep share its Secret, whose values may have placeholders.
    values = {tag.removeprefix(_EACH): value for tag, value in tags.items() if tag.startswith(_EACH)}
    env = {name: with_places_filled(stored[name], values) for name in names if name in stored}
    return replace(
        recipe, env=recipe.env | env, secrets=[name for name in recipe.secrets if name not in env], tags=tags
    )
