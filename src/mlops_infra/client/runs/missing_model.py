"""The error for a version of a model that MLflow does not have, with what it has instead."""

from __future__ import annotations

import shlex
from difflib import get_close_matches

from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError

NOT_FOUND = (400, 403, 404)
"""All may read every model. MLflow answers 403 for a name that it does not have."""
_SHOWN_VERSIONS = 10


def missing_model_error(tracking: Tracking, uri: str, name: str) -> InfraError:
    """Returns the error for `uri`, a version of the model `name`. It has no details if they cannot be read."""
    brief = f"MLflow has no {uri}"
    remedy = f"{tracking.server.url}/#/models lists the models with their versions and aliases."
    try:
        if model := _model(tracking, name):
            versions = _versions(tracking, name)
            details = _description(model, versions)
        elif similar := _similar_names(tracking, name):
            details = f"No model is named {name}. Similar names: {', '.join(similar)}"
            name = similar[0]
            versions = _versions(tracking, name)
        else:
            details = f"No model is named {name}."
            versions = []
    except (RequestError, ValueError):  # ValueError: the answer is not JSON
        return InfraError(brief, remedy=remedy)
    if versions:
        newest = shlex.quote(f"models:/{name}/{versions[-1]}")
        remedy = f"Name a version that exists, as in `mlops serve {newest}`. {remedy}"
    return InfraError(brief, details=details, remedy=remedy)


def _model(tracking: Tracking, name: str) -> Json | None:
    try:
        return dict(tracking.get("registered-models/get", name=name)["registered_model"])
    except RequestError as error:
        if error.status not in NOT_FOUND:
            raise
        return None


def _versions(tracking: Tracking, name: str) -> list[int]:
    """Returns the numbers of a model's versions, the oldest first."""
    found = tracking.get("model-versions/search", filter=f'name = "{name}"')
    return sorted(int(one["version"]) for one in found.get("model_versions", ()))


def _similar_names(tracking: Tracking, name: str) -> list[str]:
    models = tracking.get("registered-models/search", max_results=1000).get("registered_models", ())
    return get_close_matches(name, [model["name"] for model in models])


def _description(model: Json, versions: list[int]) -> str:
    if not versions:
        return f"The model {model['name']} exists, but has no version."
    numbers = ", ".join(map(str, versions[-_SHOWN_VERSIONS:]))
    if len(versions) > _SHOWN_VERSIONS:
        numbers += f" and {len(versions) - _SHOWN_VERSIONS} older"
    aliases = ", ".join(f"{one['alias']} (version {one['version']})" for one in model.get("aliases", ()))
    return f"The model {model['name']} exists.\nVersions: {numbers}\nAliases: {aliases or 'none'}"
