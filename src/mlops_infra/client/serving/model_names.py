"""The names that callers of a language model may give as `model`. Only vLLM has to be told them."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace

from mlops_infra.client.serving.engine_words import split_off, values_of
from mlops_infra.client.serving.language_models import is_language_model
from mlops_infra.client.serving.model_files import served_name
from mlops_infra.client.serving.vllm import NAMES_OPTION
from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import SERVES
from mlops_infra.pod.contract.recipe import Recipe

_EARLIER = "MLOPS_EARLIER_MODEL_NAMES"
"""The variable in which each version hands the names on to the next, the oldest first."""
_KEPT = 10
"""So many of the first names are kept, and so many of the last. A nightly release may add one each time."""


def with_names(recipe: Recipe, endpoint: str, running: Json | None) -> Recipe:
    """Adds the endpoint's name and those of its Deployment. They are no part of what makes a version a new one."""
    if not recipe.weights:
        return recipe
    model = recipe.weights.name
    earlier = _names_of(running["spec"]["template"]) if running else []
    del earlier[_KEPT:-_KEPT]
    if earlier:
        recipe = replace(recipe, env=recipe.env | {_EARLIER: json.dumps(earlier)})
    own, command = split_off(recipe.command, NAMES_OPTION)
    if not own:
        return recipe
    names = dict.fromkeys([*own, model, endpoint, *earlier])
    return replace(recipe, command=[*command, NAMES_OPTION, *names])


def _names_of(template: Json) -> list[str]:
    serves = template["metadata"]["annotations"].get(SERVES, "")
    program = template["spec"]["containers"][0]
    names = []
    for variable in program.get("env", ()):
        if variable["name"] == _EARLIER:
            names += json.loads(variable["value"])
    if is_language_model([serves]):
        address, *words = shlex.split(serves)
        names += [served_name(address), *values_of(words, NAMES_OPTION)]
        for aliases in values_of(words, "--alias", "-a"):
            names += aliases.split(",")
    return list(dict.fromkeys(names))
