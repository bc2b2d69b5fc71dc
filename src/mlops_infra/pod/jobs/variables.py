"""Keeps the values of a recipe's `env` in a Secret. Pods and their annotations have only the names."""

from __future__ import annotations

import base64
import re
from collections.abc import Container, Mapping
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.model_sources import mlflow_addresses_in
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.secret_files import CREDENTIALS_TAG, NAME_OF_A_CREDENTIAL
from mlops_infra.pod.node_cache.weight_copies import addresses_in

_PREFIX = "MLOPS_ENV_"
"""The agent gets all entries of the Secret as variables, and must not get the program's PATH or its login."""


def secret_entries(env: Mapping[str, str]) -> dict[str, str]:
    return {_PREFIX + name: value for name, value in env.items()}


def refer_to_secret(container: Json, names: Container[str], secret: str) -> None:
    """Replaces the values of these variables of a container by references to their `secret_entries`."""
    for variable in container["env"]:
        if variable["name"] in names and "value" in variable:
            del variable["value"]
            variable["valueFrom"] = {"secretKeyRef": {"name": secret, "key": _PREFIX + variable["name"]}}


def stored_things_in(name: str, value: str) -> str:
    """Returns the runs, models and weights that a variable names. What deletes files reads pods, and no Secrets."""
    # Many keys look like the id of a run.
    names_a_run = re.search("(^|_)(RUN|MODEL)(_|$)", name) and not NAME_OF_A_CREDENTIAL.search(name)
    if names_a_run and re.fullmatch(r"[0-9a-f]{32}", value):
        return value
    return " ".join([*mlflow_addresses_in(value), *addresses_in(value)])


def without_values(recipe: Recipe) -> Recipe:
    return replace(recipe, env={name: stored_things_in(name, value) for name, value in recipe.env.items()})


def with_values_from(recipe: Recipe, entries: Mapping[str, str]) -> Recipe:
    """Undoes `without_values`. The stored order of a schedule may have the values itself."""
    return replace(recipe, env={name: entries.get(_PREFIX + name, value) for name, value in recipe.env.items()})


def texts_of(secret: Json) -> dict[str, str]:
    return {name: base64.b64decode(value).decode() for name, value in secret.get("data", {}).items()}


def stored_text(recipe: Recipe) -> bytes:
    """Returns a recipe as it is stored. Its credentials are among the `secrets` there, which all releases can read."""
    names = recipe.tags.get(CREDENTIALS_TAG, "").split()[1:]
    env = {name: value for name, value in recipe.env.items() if name not in names}
    return replace(recipe, env=env, secrets=list(dict.fromkeys([*recipe.secrets, *names]))).to_json().encode()
