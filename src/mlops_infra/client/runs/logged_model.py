"""A version of a registered model: its files and its packages, for an endpoint or for a run that scores with it."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, replace

from packaging.utils import canonicalize_name

from mlops_infra.client.base.session import Session
from mlops_infra.client.project.conda_files import FORGE, name_in, of_environment
from mlops_infra.client.project.decoding import decode_leniently
from mlops_infra.client.project.plan import CONDA, with_python
from mlops_infra.client.project.python import DEFAULT, python_named
from mlops_infra.client.project.requirements import indexes_among, without_indexes
from mlops_infra.client.project.sources import is_file, with_conda_file
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.runs.runs import model_version, search_runs
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.tracking import Tracking, artifact_path, experiment_ids, tags_of
from mlops_infra.pod.common.web import ignoring
from mlops_infra.pod.contract.recipe import Needs, Recipe

WITH_TAG = "mlops.with"
"""The tag of a run with a JSON list of those values of --with that a model of it can inherit."""
LOADER_PACKAGES = ("mlflow-skinny", "numpy", "pandas")
_OF_THE_PROJECT = re.compile(r"(-e|--editable)[ =]*(\.|/|file:).*|\.(\[.*\])?|\S+ @ file:///work/code\S*")
"""A requirement that installs the project which has logged the model. Its files are not the model's."""
_FROM_AN_INDEX = re.compile(rf"({CONDA})?\w[\w.-]*(\[[\w, -]*\])? *([<>=!~][^/@$]*)?")


def tags_for_inheriting(tree: Tree, packages: Sequence[str], recipe: Recipe) -> dict[str, str]:
    """Returns a run's tag. A model has neither the project's files nor the secrets that other values need."""
    needs = recipe.needs or Needs()
    variables = [name for name in (*recipe.env, *recipe.secrets) if re.match("(UV|PIP)_.*(INDEX|LINKS)", name)]
    if needs.indexes or variables or set(needs.channels) - {FORGE}:
        return {}  # Without the run's own index, a name may be that of a stranger's package.
    named = [package for package in packages if _FROM_AN_INDEX.fullmatch(package) and not is_file(tree, package)]
    return {WITH_TAG: json.dumps(named)} if named else {}


@dataclass(frozen=True)
class LoggedModel:
    """`path` is that of its folder among the artifacts, and `description` the text of its MLmodel."""

    uri: str
    """With its number, and not with an alias."""
    number: str
    path: str
    files: Container[str]
    description: str
    training: str
    """MLflow's id of the run that has logged it, if that is known."""

    @classmethod
    def named(cls, session: Session, uri: str) -> LoggedModel:
        """Raises InfraError. An alias is read only now: a new pod must not change its model."""
        version = model_version(session, uri)
        tracking = session.tracking
        path = _path_of_model(tracking, version["name"], version["version"])
        files = tracking.entries(path)
        description = tracking.download(f"{path}/MLmodel").decode() if "MLmodel" in files else ""
        if "python_function:" not in description:
            remedy = "Log it with `mlflow.FLAVOR.log_model`."
            raise InfraError(f"{uri} has no model that Python can load", remedy=remedy)
        fixed = f"models:/{version['name']}/{version['version']}"
        return cls(fixed, version["version"], path, files, description, version.get("run_id", ""))

    def python(self, chosen: str) -> str:
        """Returns the Python of --python, or else its own."""
        logged_with = re.search(r"python_version: \W?([\d.]+)", self.description)
        return python_named(chosen or (logged_with[1] if logged_with else DEFAULT), self.uri)

    def environment(
        self, tracking: Tracking, ours: Sequence[str], more: Sequence[str], python: str, say: Callable[[str], None]
    ) -> tuple[Needs, str]:
        """Returns its packages with those that load it and those of --with, and the Python of the image."""
        given = set(map(_name_of, more))
        if inherited := [package for package in self._added_to_training(tracking) if _name_of(package) not in given]:
            say(f"as its training did, it gets --with {', '.join(inherited)}")
        packages = [*ours, *more, *inherited]
        return with_python(self._needs(tracking, packages, say), python, packages)

    def _added_to_training(self, tracking: Tracking) -> list[str]:
        tags: dict[str, str] = {}
        if self.training:
            with ignoring(404):
                tags = tags_of(tracking.get("runs/get", run_id=self.training)["run"])
        if "mlops.kind" not in tags and tags.get("mlops.id", "").isalnum():
            # The program has started an MLflow run of its own.
            condition = f"tags.`mlops.id` = '{tags['mlops.id']}' and tags.`mlops.kind` like '%'"
            for run in search_runs(tracking, experiment_ids(tracking), condition, 1):
                tags = tags_of(run)
        try:
            return [package for package in json.loads(tags.get(WITH_TAG, "[]")) if _FROM_AN_INDEX.fullmatch(package)]
        except (ValueError, TypeError):
            remedy = "Delete it in MLflow."
            raise InfraError(f"The tag {WITH_TAG} of the training of {self.uri} is damaged", remedy=remedy) from None

    def _needs(self, tracking: Tracking, more: Sequence[str], say: Callable[[str], None]) -> Needs:
        """Each model has a conda.yaml, which counts if it names more than Python and pip."""
        needs = Needs(packages=[name for name in more if not name.startswith(CONDA)])
        if "requirements.txt" in self.files:
            text = decode_leniently(tracking.download(f"{self.path}/requirements.txt"))
            lines = [line.strip() for line in text.splitlines()]
            needs = replace(needs, source="requirements.txt", indexes=indexes_among(lines))
            if own := [line for line in lines if _OF_THE_PROJECT.fullmatch(line)]:
                say(
                    f"`{own[0]}` in the model's requirements is left out: a model has only the code of its `code_paths`"
                )
                others = [line for line in without_indexes(lines) if line not in own]
                needs = replace(needs, source="", packages=[*others, *needs.packages])
        if "conda.yaml" in self.files:
            text = decode_leniently(tracking.download(f"{self.path}/conda.yaml"))
            file = of_environment("The model's conda.yaml", text)
            if set(map(name_in, file.packages)) - {"python", "pip", "setuptools", "wheel"}:
                return with_conda_file(needs, file)
        return needs

    def environment_of_run(
        self, tracking: Tracking, more: Sequence[str], python: str, say: Callable[[str], None]
    ) -> tuple[Needs, str]:
        """Like `environment`, but for a pod in whose folder the project is, and not the model's requirements.txt."""
        needs, python = self.environment(tracking, LOADER_PACKAGES, more, self.python(python), say)
        if needs.source:
            text = decode_leniently(tracking.download(f"{self.path}/{needs.source}"))
            lines = [line.strip() for line in text.splitlines() if line.strip()]
            needs = replace(needs, source="", packages=[*without_indexes(lines), *needs.packages])
        return needs, python


def _name_of(package: str) -> str:
    return canonicalize_name(re.split(r"[^\w.-]", package.removeprefix(CONDA))[0])


def _path_of_model(tracking: Tracking, model: str, number: str) -> str:
    """Returns where a version's files are among the artifacts."""
    uri = tracking.get("model-versions/get-download-uri", name=model, version=number)["artifact_uri"]
    if found := re.fullmatch(r"models:/(m-\w+)", uri):
        uri = tracking.get(f"logged-models/{found[1]}")["model"]["info"]["artifact_uri"]
    elif found := re.fullmatch(r"runs:/(\w+)/(.*)", uri):
        uri = f"{tracking.get('runs/get', run_id=found[1])['run']['info']['artifact_uri']}/{found[2]}"
    return artifact_path(uri)
