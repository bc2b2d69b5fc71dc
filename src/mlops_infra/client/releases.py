"""A new version of an endpoint. `pod.release` does the roll-out, so a laptop may be closed meanwhile."""

from __future__ import annotations

import json
import re
import secrets
import shlex
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from mlops_infra.client.endpoints import NAME, releases_under_way, url_of
from mlops_infra.client.login import ca_copy
from mlops_infra.client.objects import manifest, own_program
from mlops_infra.client.project.conda_files import name_in, of_environment
from mlops_infra.client.project.plan import CONDA, with_python
from mlops_infra.client.project.python import DEFAULT, python_named
from mlops_infra.client.project.sources import with_conda_file
from mlops_infra.client.run_options import EndpointOptions, Options, seconds_of
from mlops_infra.client.runs import Run, model_version, run_of
from mlops_infra.client.serving_objects import ENDPOINT, Serving, rollout_of
from mlops_infra.client.session import ExistsError, Session
from mlops_infra.client.submit import Submission
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.kube.objects import quantity
from mlops_infra.kube.pod import Pod
from mlops_infra.pod.contract import Needs, Recipe, Rollout
from mlops_infra.pod.tracking import Tracking, artifact_path
from mlops_infra.pod.web import Json

MODEL_PORT = 8080
SERVER_PACKAGES = ("mlflow-skinny", "numpy", "pandas")
_LONGEST_EXAMPLE = 2000


@dataclass(frozen=True)
class NewVersion:
    """A version before its release: the run that releases it, and how it is to be served."""

    submission: Submission
    serving: Serving

    @classmethod
    def of_model(cls, session: Session, uri: str, endpoint: EndpointOptions, options: Options) -> NewVersion:
        """Prepares a model's version. Its alias is read only now: a restarted replica must not change its model."""
        serving = _serving(session, _host_name(endpoint.name, uri), endpoint, options)
        version, tracking = model_version(session, uri), session.tracking
        model, number = version["name"], version["version"]
        path = _path_of_model(tracking, model, number)
        files = tracking.entries(path)
        description = tracking.download(f"{path}/MLmodel").decode() if "MLmodel" in files else ""
        if "python_function:" not in description:
            remedy = "Log it with `mlflow.FLAVOR.log_model`."
            raise InfraError(f"{uri} has no model that Python can load", remedy=remedy)
        recipe = _recipe(own_program("model_server", serving.name, number, str(MODEL_PORT)), options)
        recipe = replace(recipe, model=path, tags={"mlops.command": f"models:/{model}/{number}"})
        if not options.image:
            logged_with = re.search(r"python_version: \W?([\d.]+)", description)
            python = python_named(options.python or (logged_with[1] if logged_with else DEFAULT), uri)
            if python in ("3.8", "3.9"):
                raise InfraError(f"{uri} needs Python {python}", remedy="Serve it with --python 3.10, or log it again.")
            needs, python = with_python(_needs_of_model(tracking, path, files, options), python, options.packages)
            recipe = replace(recipe, needs=needs, python=python)
        return cls(Submission(session, recipe), serving)

    @classmethod
    def of_tree(  # noqa: PLR0917
        cls,
        session: Session,
        command: Sequence[str],
        endpoint: EndpointOptions,
        options: Options,
        folder: Path,
        say: Callable[[str], None],
    ) -> NewVersion:
        """Prepares the project's own server."""
        serving = _serving(session, _host_name(endpoint.name, ""), endpoint, options)
        return cls(Submission.of_tree(session, _recipe(command, options), options.packages, folder, say), serving)

    def plan(self) -> Rollout:
        """Returns its objects. Raises InfraError if the endpoint cannot have its name or its replicas."""
        session, name = self.submission.session, self.serving.name
        rollout = self._rollout(stored="")
        running = session.api("GET", f"deployments/serve-{name}")
        self._refuse_taken_host(rollout.serving["ingresses"]["spec"]["rules"][0]["host"])
        if running and ENDPOINT not in running["metadata"].get("labels", {}):
            raise InfraError(f"The Deployment serve-{name} is not one of `mlops`", remedy="Choose another --name.")
        if others := releases_under_way(session, name):
            remedy = f"Wait for it: mlops logs -f {others[0].id}"
            raise InfraError(f"{others[0].person} is releasing {name}", remedy=remedy)
        most_pods = self.serving.replicas + 1 if running else self.serving.replicas
        self.submission.refuse_impossible(rollout.serving["deployments"]["spec"]["template"], most_pods)
        self._refuse_borrowing(running)
        self.submission.draft(rollout)
        return rollout

    def release(self) -> Run:
        """Starts the release, and returns its run."""
        submission, session, labels = self.submission, self.submission.session, {ENDPOINT: self.serving.name}
        self.plan()
        # Not among the artifacts of the run, which somebody may delete.
        rollout = self._rollout(stored=f"{submission.experiment_id}/versions/{submission.id}.tar.gz")
        with suppress(ExistsError):
            key = manifest("Secret", f"serve-{self.serving.name}", labels, stringData={"KEY": secrets.token_hex(24)})
            session.api("POST", "secrets", key)
        if values := submission.secret_values():
            session.api("POST", "secrets", manifest("Secret", f"version-{submission.id}", labels, stringData=values))
        return run_of(submission.start(rollout, labels=labels))

    def curl_line(self) -> str:
        """Returns a command that calls the endpoint: with the model's own example, if it has a short one."""
        session, model, name = self.submission.session, self.submission.recipe.model, self.serving.name
        path, body = f"/v2/models/{name}" if model else self.serving.health or "/", ""
        if model and "serving_input_example.json" in session.tracking.entries(model):
            example = json.dumps(json.loads(session.tracking.download(f"{model}/serving_input_example.json")))
            if len(example) < _LONGEST_EXAMPLE:
                path, body = "/invocations", f" -H 'Content-Type: application/json' -d {shlex.quote(example)}"
        curl = "curl" if self.serving.is_public else f"mlops key --header {name} | curl -H @-"
        if session.tracking.server.ca_file:
            curl += f" --cacert {shlex.quote(str(ca_copy()))}"
        return f"{curl} {shlex.quote(url_of(session, name) + path)}{body}"

    def _rollout(self, *, stored: str) -> Rollout:
        submission, settings = self.submission, self.submission.session.settings
        return rollout_of(
            self.serving, submission.recipe, submission.id, stored, settings=settings, gpus=submission.gpus
        )

    def _refuse_taken_host(self, host: str) -> None:
        session = self.submission.session
        if len(host.partition(".")[0]) > 63:
            raise UsageError(f"{host} is too long for a host name", remedy="Choose a shorter --name.")
        for ingress in session.items("ingresses", namespace=session.login.team):
            namespace, name = ingress["metadata"]["namespace"], ingress["metadata"]["name"]
            endpoint = ingress["metadata"].get("labels", {}).get(ENDPOINT)
            is_ours = namespace == session.namespace and endpoint == self.serving.name
            if not is_ours and any(rule.get("host") == host for rule in ingress["spec"].get("rules", ())):
                raise InfraError(f"{namespace}/{name} has {host} already", remedy="Choose another --name.")

    def _refuse_borrowing(self, running: Json | None) -> None:
        """Raises InfraError if the replicas, and one more during a release, exceed the team's guaranteed GPUs."""
        new_gpus, resource = self.submission.recipe.gpus, self.submission.gpus.resource
        if not new_gpus:
            return
        quota, key = self.submission.session.api("GET", "resourcequotas/guaranteed-gpus"), f"requests.{resource}"
        if not quota or key not in quota["status"].get("used", {}):
            return
        guaranteed, served = (int(quantity(quota["status"][part][key])) for part in ("hard", "used"))
        old_gpus = old_replicas = 0
        cause, to_stop = "Served models never borrow GPUs.", "NAME"
        if running:
            old_gpus = int(Pod(running["spec"]["template"]).requests(resource))
            old_replicas = running["status"].get("replicas", 0)
            cause, to_stop = f"{cause} A new version starts before the old one ends.", self.serving.name
        # The first new replica starts beside all old ones, and the last beside one.
        peaks = old_gpus * old_replicas + new_gpus, new_gpus * old_replicas + old_gpus
        needed = max(*peaks, new_gpus * self.serving.replicas)
        left = max(guaranteed - served + old_gpus * old_replicas, 0)
        if needed > left:
            raise InfraError(
                f"This needs {needed} of the team's {guaranteed} guaranteed GPUs, and its other models leave {left}",
                cause=cause,
                remedy=f"Use fewer --replicas, or first end an endpoint: mlops stop {to_stop}",
            )


def _recipe(command: Sequence[str], options: Options) -> Recipe:
    return replace(options.recipe("release", command), experiment="mlops-endpoints")


def _needs_of_model(tracking: Tracking, path: str, files: Container[str], options: Options) -> Needs:
    """Returns the packages of a model. Each has a conda.yaml, which counts if it names more than Python and pip."""
    packages = [*SERVER_PACKAGES, *(package for package in options.packages if not package.startswith(CONDA))]
    needs = Needs(source="requirements.txt" if "requirements.txt" in files else "", packages=packages)
    if "conda.yaml" in files:
        file = of_environment("The model's conda.yaml", tracking.download(f"{path}/conda.yaml").decode())
        if set(map(name_in, file.packages)) - {"python", "pip", "setuptools", "wheel"}:
            return with_conda_file(needs, file)
    return needs


def _host_name(given: str, model_uri: str) -> str:
    """Returns the name that was given, or else one that is derived from the model's."""
    model = re.split("[@/]", model_uri.removeprefix("models:/"))[0]
    name = given or re.sub(r"[^a-z0-9]+", "-", model.lower()).strip("-")
    if not NAME.fullmatch(name):
        remedy = "Give --name up to 50 of a-z, 0-9 and `-`."
        raise UsageError(f"`{given or model}` cannot begin a host name", remedy=remedy)
    return name


def _serving(session: Session, name: str, endpoint: EndpointOptions, options: Options) -> Serving:
    return Serving(
        person=session.login.person,
        name=name,
        port=endpoint.port or MODEL_PORT,
        health=f"/{endpoint.health.lstrip('/')}" if endpoint.health else "",
        is_public=endpoint.public,
        replicas=endpoint.replicas,
        max_replicas=endpoint.max_replicas or endpoint.replicas * (1 if options.gpus else 2),
        trial=seconds_of(endpoint.canary, "--canary"),
        start_timeout=seconds_of(endpoint.start_timeout, "--start-timeout"),
    )


def _path_of_model(tracking: Tracking, model: str, number: str) -> str:
    """Returns where a version's files are among the artifacts."""
    uri = tracking.get("model-versions/get-download-uri", name=model, version=number)["artifact_uri"]
    if found := re.fullmatch(r"models:/(m-\w+)", uri):
        uri = tracking.get(f"logged-models/{found[1]}")["model"]["info"]["artifact_uri"]
    elif found := re.fullmatch(r"runs:/(\w+)/(.*)", uri):
        uri = f"{tracking.get('runs/get', run_id=found[1])['run']['info']['artifact_uri']}/{found[2]}"
    return artifact_path(uri)
