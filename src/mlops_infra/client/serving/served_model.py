"""The recipe that serves a model of MLflow: its files, its packages, and the command of the model server."""

from __future__ import annotations

import re
from collections.abc import Callable, Container
from dataclasses import replace

from mlops_infra.client.base.run_options import Options
from mlops_infra.client.base.session import Session
from mlops_infra.client.project.conda_files import name_in, of_environment
from mlops_infra.client.project.decoding import decode_leniently
from mlops_infra.client.project.plan import CONDA, with_python
from mlops_infra.client.project.python import DEFAULT, python_named
from mlops_infra.client.project.requirements import indexes_among, without_indexes
from mlops_infra.client.project.sources import with_conda_file
from mlops_infra.client.runs.runs import model_version
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import quantity
from mlops_infra.pod.common.tracking import Tracking, artifact_path
from mlops_infra.pod.contract.order import ServedModel
from mlops_infra.pod.contract.recipe import Needs, Recipe
from mlops_infra.pod.jobs.objects import model_server

MODEL_PORT = 8080
SERVER_PACKAGES = ("mlflow-skinny", "numpy", "pandas", "uvicorn", "uvloop", "httptools")
_OF_THE_PROJECT = re.compile(r"(-e|--editable)[ =]*(\.|/|file:).*|\.(\[.*\])?|\S+ @ file:///work/code\S*")
"""A requirement that installs the project which has logged the model. Its files are not the model's."""


def model_recipe(  # noqa: PLR0917
    session: Session, uri: str, name: str, batch: int, recipe: Recipe, options: Options, say: Callable[[str], None]
) -> Recipe:
    """Completes the recipe of an endpoint. An alias is read only now: a new replica must not change its model."""
    version, tracking = model_version(session, uri), session.tracking
    model, number = version["name"], version["version"]
    path = _path_of_model(tracking, model, number)
    files = tracking.entries(path)
    description = tracking.download(f"{path}/MLmodel").decode() if "MLmodel" in files else ""
    if "python_function:" not in description:
        raise InfraError(f"{uri} has no model that Python can load", remedy="Log it with `mlflow.FLAVOR.log_model`.")
    if recipe.gpus and "data" in files and "model.pt2" in tracking.entries(f"{path}/data"):
        raise InfraError(
            f"{uri} is in PyTorch's format pt2, which MLflow cannot move to a GPU",
            remedy='Log it again with serialization_format="pickle", or leave out --gpus.',
        )
    served = ServedModel(
        name=name, version=number, port=MODEL_PORT, batch=batch, cpus=recipe.cpus, gpus=recipe.gpus,
        memory=int(quantity(recipe.memory or 0)),
    )  # fmt: skip
    command = model_server(served.to_json())
    recipe = replace(recipe, command=command, model=path, tags={"mlops.command": f"models:/{model}/{number}"})
    if options.image:
        return recipe
    logged_with = re.search(r"python_version: \W?([\d.]+)", description)
    python = python_named(options.python or (logged_with[1] if logged_with else DEFAULT), uri)
    if python in ("3.8", "3.9"):
        raise InfraError(f"{uri} needs Python {python}", remedy="Serve it with --python 3.10, or log it again.")
    needs, python = with_python(_needs(tracking, path, files, options, say), python, options.packages)
    return replace(recipe, needs=needs, python=python)


def _needs(tracking: Tracking, path: str, files: Container[str], options: Options, say: Callable[[str], None]) -> Needs:
    """Returns the packages of a model. Each has a conda.yaml, which counts if it names more than Python and pip."""
    needs = Needs(packages=[*SERVER_PACKAGES, *(name for name in options.packages if not name.startswith(CONDA))])
    if "requirements.txt" in files:
        text = decode_leniently(tracking.download(f"{path}/requirements.txt"))
        lines = [line.strip() for line in text.splitlines()]
        needs = replace(needs, source="requirements.txt", indexes=indexes_among(lines))
        if own := [line for line in lines if _OF_THE_PROJECT.fullmatch(line)]:
            say(f"`{own[0]}` in the model's requirements is left out: a model has only the code of its `code_paths`")
            others = [line for line in without_indexes(lines) if line not in own]
            needs = replace(needs, source="", packages=[*others, *needs.packages])
    if "conda.yaml" in files:
        file = of_environment("The model's conda.yaml", decode_leniently(tracking.download(f"{path}/conda.yaml")))
        if set(map(name_in, file.packages)) - {"python", "pip", "setuptools", "wheel"}:
            return with_conda_file(needs, file)
    return needs


def _path_of_model(tracking: Tracking, model: str, number: str) -> str:
    """Returns where a version's files are among the artifacts."""
    uri = tracking.get("model-versions/get-download-uri", name=model, version=number)["artifact_uri"]
    if found := re.fullmatch(r"models:/(m-\w+)", uri):
        uri = tracking.get(f"logged-models/{found[1]}")["model"]["info"]["artifact_uri"]
    elif found := re.fullmatch(r"runs:/(\w+)/(.*)", uri):
        uri = f"{tracking.get('runs/get', run_id=found[1])['run']['info']['artifact_uri']}/{found[2]}"
    return artifact_path(uri)
