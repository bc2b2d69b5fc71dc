"""Endpoints: a new version, the way back, and their end. `pod.release` does the roll-out, so a laptop may be closed."""

from __future__ import annotations

import base64
import json
import re
import secrets
import shlex
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace

from mlops_infra.client.login import ca_copy
from mlops_infra.client.objects import Recipe, made, own_program
from mlops_infra.client.project import needs_of, python_named
from mlops_infra.client.runs import Run, model_version, run_of, stop, wait_until_saved
from mlops_infra.client.serving_objects import ENDPOINT, SERVES, Serving, release_of, subdomain
from mlops_infra.client.session import ExistsError, Session
from mlops_infra.client.submit import Submission
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.kube.objects import quantity
from mlops_infra.kube.pod import Pod
from mlops_infra.pod.release import PREVIOUS, STORED, VERSION, is_rolled_out, switch
from mlops_infra.pod.tracking import artifact_path
from mlops_infra.pod.web import Json

MODEL_PORT = 8080
SERVER_PACKAGES = ("mlflow-skinny", "numpy", "pandas")
_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,48}[a-z0-9])?")
_KINDS = ("ingresses", "horizontalpodautoscalers", "poddisruptionbudgets", "services", "secrets", "deployments")


@dataclass(frozen=True, slots=True)
class Endpoint:
    name: str
    url: str
    version: str
    serves: str
    ready: int
    replicas: int


def name_for(text: str, *, is_derived: bool) -> str:
    name = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-") if is_derived else text
    if not _NAME.fullmatch(name):
        raise UsageError(f"`{text}` cannot begin a host name", remedy="Give --name up to 50 of a-z, 0-9 and `-`.")
    return name


def of_model(session: Session, uri: str, name: str, asked: Recipe, more: list[str]) -> Submission:
    """The release of a model's version. Its alias is read only now: a restarted replica must not change its model."""
    version, tracking = model_version(session, uri), session.tracking
    model, number = version["name"], version["version"]
    place = tracking.get("model-versions/get-download-uri", name=model, version=number)["artifact_uri"]
    if found := re.fullmatch(r"models:/(m-\w+)", place):
        place = tracking.get(f"logged-models/{found[1]}")["model"]["info"]["artifact_uri"]
    elif found := re.fullmatch(r"runs:/(\w+)/(.*)", place):
        place = f"{tracking.get('runs/get', run_id=found[1])['run']['info']['artifact_uri']}/{found[2]}"
    files = tracking.entries(path := artifact_path(place))
    described = tracking.download(f"{path}/MLmodel").decode() if "MLmodel" in files else ""
    if "python_function:" not in described:
        raise InfraError(f"{uri} has no model that Python can load", remedy="Log it with `mlflow.FLAVOR.log_model`.")
    python = re.search(r"python_version: \W?([\d.]+)", described)
    needs = needs_of("requirements.txt" * ("requirements.txt" in files), ".", [*SERVER_PACKAGES, *more])
    recipe = replace(
        asked,
        command=own_program("model_server", name, number, str(MODEL_PORT)),
        model=path,
        needs=None if asked.image else needs,
        python="" if asked.image else python_named(asked.python or (python[1] if python else "3.13"), uri),
        tags={"mlops.command": f"models:/{model}/{number}"},
    )
    return Submission(session, recipe)


def plan_release(submission: Submission, asked: Serving) -> Json:
    """Raises InfraError if the endpoint cannot have its name or its replicas."""
    session = submission.session
    release = release_of(asked, submission.recipe, submission.id, "", settings=session.settings, gpu=submission.gpu)
    ingress, running = release["serving"]["ingresses"], session.api("GET", f"deployments/serve-{asked.name}")
    host = ingress["spec"]["rules"][0]["host"]
    if len(host.partition(".")[0]) > 63:
        raise UsageError(f"{host} is too long for a host name", remedy="Choose a shorter --name.")
    for other in session.items("ingresses", namespace=session.login.team):
        about = other["metadata"]
        is_ours = (about["namespace"], about.get("labels", {}).get(ENDPOINT)) == (session.namespace, asked.name)
        if not is_ours and any(rule.get("host") == host for rule in other["spec"].get("rules", ())):
            raise InfraError(
                f"{about['namespace']}/{about['name']} has {host} already", remedy="Choose another --name."
            )
    if running and ENDPOINT not in running["metadata"].get("labels", {}):
        raise InfraError(f"The Deployment serve-{asked.name} is not one of `mlops`", remedy="Choose another --name.")
    for run in _releases(session, asked.name):
        raise InfraError(f"{run.person} is releasing {asked.name}", remedy=f"Wait for it: mlops logs -f {run.id}")
    submission.refuse_impossible(release["serving"]["deployments"]["spec"]["template"], asked.replicas + bool(running))
    _refuse_borrowing(submission, asked, running)
    submission.draft(release)
    return release


def _refuse_borrowing(submission: Submission, asked: Serving, running: Json | None) -> None:
    """Raises InfraError if the replicas, and one more during a release, exceed the team's guaranteed GPUs."""
    session, each, key = submission.session, submission.recipe.gpus, f"requests.{submission.gpu}"
    quota = (each and session.api("GET", "resourcequotas/guaranteed-gpus")) or {"status": {}}
    if key not in quota["status"].get("used", {}):
        return
    guaranteed, served = (int(quantity(quota["status"][part][key])) for part in ("hard", "used"))
    old, count = (
        (int(Pod(running["spec"]["template"]).requests(submission.gpu)), running["status"].get("replicas", 0))
        if running
        else (0, 0)
    )
    # The first new replica starts beside all old ones, and the last beside one.
    most = max(old * count + each, each * count + old, each * asked.replicas)
    if most > (left := guaranteed - served + old * count):
        raise InfraError(
            f"This needs {most} of the team's {guaranteed} guaranteed GPUs, and its other models leave {max(left, 0)}",
            cause="Served models never borrow GPUs." + " A new version starts before the old one ends." * bool(running),
            remedy=f"Use fewer --replicas, or first end an endpoint: mlops stop {asked.name if running else 'NAME'}",
        )


def start_release(submission: Submission, asked: Serving) -> Run:
    session, own = submission.session, {ENDPOINT: asked.name}
    plan_release(submission, asked)
    # Not among the artifacts of the run, which somebody may delete.
    stored = f"{submission.experiment_id}/versions/{submission.id}.tar.gz"
    release = release_of(asked, submission.recipe, submission.id, stored, settings=session.settings, gpu=submission.gpu)
    with suppress(ExistsError):
        session.api(
            "POST", "secrets", made("Secret", f"serve-{asked.name}", own, stringData={"KEY": secrets.token_hex(24)})
        )
    if values := submission.secret_values():
        session.api("POST", "secrets", made("Secret", f"version-{submission.id}", own, stringData=values))
    return run_of(submission.start(release | {"labels": own}))


def curl_line(session: Session, recipe: Recipe, asked: Serving) -> str:
    """A command that calls the endpoint: with the model's own example, if it has a short one."""
    tracking, url, body = session.tracking, _url(session, asked.name), ""
    path = f"/v2/models/{asked.name}" if recipe.model else asked.health or "/"
    if recipe.model and "serving_input_example.json" in tracking.entries(recipe.model):
        example = json.dumps(json.loads(tracking.download(f"{recipe.model}/serving_input_example.json")))
        if len(example) < 2000:
            path, body = "/invocations", f" -H 'Content-Type: application/json' -d {shlex.quote(example)}"
    ca = f" --cacert {shlex.quote(str(ca_copy()))}" if tracking.server.ca_file else ""
    curl = "curl" if asked.is_public else f"mlops key --header {asked.name} | curl -H @-"
    return f"{curl}{ca} {shlex.quote(url + path)}{body}"


def list_endpoints(session: Session) -> list[Endpoint]:
    return [
        _endpoint(session, one)
        for one in session.items("deployments", ENDPOINT)
        if one["metadata"]["name"].startswith("serve-")
    ]


def endpoint_named(session: Session, name: str) -> Endpoint:
    return _endpoint(session, _deployment(session, name))


def key_of(session: Session, name: str) -> str:
    _deployment(session, name)
    return base64.b64decode(session.api("GET", f"secrets/serve-{name}")["data"]["KEY"]).decode()


def roll_back(session: Session, name: str, say: Callable[[str], None]) -> Endpoint:
    """Serves the version from before the last release, or from before the one that is under way."""
    _deployment(session, name)
    stopped = _stop_releases(session, name)
    now = _deployment(session, name)
    if not stopped or _endpoint(session, now).version in stopped:
        if not (previous := now["metadata"]["annotations"].get(PREVIOUS)):
            raise InfraError(f"{name} has no earlier version", remedy=f"`mlops stop {name}` ends the endpoint.")
        now = session.api(
            "PATCH", f"deployments/serve-{name}", switch(json.loads(previous), json.dumps(now["spec"]["template"]))
        )
    say(f"waiting until all replicas serve {_endpoint(session, now).serves}")
    while not is_rolled_out(now):
        time.sleep(1)
        now = _deployment(session, name)
        if any(one["reason"] == "ProgressDeadlineExceeded" for one in now["status"].get("conditions", ())):
            raise InfraError(f"The earlier version of {name} does not become ready", remedy=f"mlops logs {name}")
    return _endpoint(session, now)


def remove(session: Session, name: str) -> None:
    """The Deployment goes last, so that an interrupted removal can be repeated."""
    if _stop_releases(session, name) and not session.api("GET", f"deployments/serve-{name}"):
        return  # Its first release has cleaned up.
    now = _deployment(session, name)
    for template in filter(
        None, (now["spec"]["template"], json.loads(now["metadata"]["annotations"].get(PREVIOUS) or "{}"))
    ):
        session.tracking.delete(template["metadata"]["annotations"][STORED])
    for kind in _KINDS:
        session.api("DELETE", kind, labelSelector=f"{ENDPOINT}={name}")


def replica_logs(session: Session, name: str) -> dict[str, str]:
    """The last lines of each replica's program, or of its init container while that has not ended."""
    found = {}
    for pod in session.items("pods", f"{ENDPOINT}={name}"):
        container = "fetch" if pod["status"]["phase"] == "Pending" else "program"
        try:
            text = session.api("GET", f"pods/{pod['metadata']['name']}/log", container=container, tailLines=200)
        except InfraError as error:
            text = f"mlops: its log cannot be read: {error.details}\n"
        found[pod["metadata"]["name"]] = text or ""
    return found


def _releases(session: Session, name: str) -> list[Run]:
    return [run for run in map(run_of, session.items("jobs", f"{ENDPOINT}={name}")) if not run.has_ended]


def _stop_releases(session: Session, name: str) -> list[str]:
    stopped = [stop(session, run) for run in _releases(session, name)]
    wait_until_saved(session, stopped, lambda _: None)
    return [run.id for run in stopped]


def _deployment(session: Session, name: str) -> Json:
    found = session.api("GET", f"deployments/serve-{name}") if _NAME.fullmatch(name) else None
    if not found or ENDPOINT not in found["metadata"].get("labels", {}):
        raise InfraError(f"There is no endpoint {name}", remedy="`mlops ps` lists the endpoints.")
    return dict(found)


def _endpoint(session: Session, deployment: Json) -> Endpoint:
    about = deployment["spec"]["template"]["metadata"]
    name, counts = (
        about["labels"][ENDPOINT],
        (deployment["status"].get("readyReplicas", 0), deployment["spec"]["replicas"]),
    )
    return Endpoint(name, _url(session, name), about["labels"][VERSION], about["annotations"][SERVES], *counts)


def _url(session: Session, name: str) -> str:
    """It has the domain and the port of MLflow's."""
    return session.login.variables["MLFLOW_TRACKING_URI"].replace(
        "//mlflow.", f"//{subdomain(name, session.login.team)}.", 1
    )
