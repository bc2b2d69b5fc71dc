"""The recipe that serves a model of MLflow, with the command of the model server."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from mlops_infra.client.base.run_options import Options
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.logged_model import LOADER_PACKAGES, LoggedModel
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import quantity
from mlops_infra.pod.contract.order import ServedModel
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.jobs.objects import model_server

MODEL_PORT = 8080
SERVER_PACKAGES = (*LOADER_PACKAGES, "uvicorn", "uvloop", "httptools")
_SOUND_TASKS = ("automatic-speech-recognition", "audio-classification")
_SOUND_PACKAGES = ("soundfile", "soxr")
"""They decode callers' sounds. A pipeline's own requirements do not, because transformers counts on FFmpeg."""


def server_packages(description: str) -> tuple[str, ...]:
    """Returns what the model server needs for the model with this MLmodel."""
    if any(f" task: {task}\n" in description for task in _SOUND_TASKS):
        return (*SERVER_PACKAGES, *_SOUND_PACKAGES)
    return SERVER_PACKAGES


def model_recipe(  # noqa: PLR0917
    session: Session, uri: str, name: str, batch: int, recipe: Recipe, options: Options, say: Callable[[str], None]
) -> Recipe:
    """Completes the recipe of an endpoint."""
    model = LoggedModel.named(session, uri)
    if recipe.gpus and "data" in model.files and "model.pt2" in session.tracking.entries(f"{model.path}/data"):
        raise InfraError(
            f"{uri} is in PyTorch's format pt2, which MLflow cannot move to a GPU",
            remedy='Log it again with serialization_format="pickle", or leave out --gpus.',
        )
    served = ServedModel(
        name=name, version=model.number, port=MODEL_PORT, batch=batch, cpus=recipe.cpus, gpus=recipe.gpus,
        memory=int(quantity(recipe.memory or 0)),
    )  # fmt: skip
    recipe = replace(
        recipe, command=model_server(served.to_json()), model=model.path, tags={"mlops.command": model.uri}
    )
    if options.image:
        return recipe
    if (python := model.python(options.python)) in ("3.8", "3.9"):
        raise InfraError(f"{uri} needs Python {python}", remedy="Serve it with --python 3.10, or log it again.")
    ours = server_packages(model.description)
    needs, python = model.environment(session.tracking, ours, options.packages, python, say)
    return replace(recipe, needs=needs, python=python)
