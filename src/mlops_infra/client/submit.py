"""Starts a run: its code goes into the store, its record into MLflow, and its Job into the queue."""

from __future__ import annotations

import json
import os
import posixpath
import re
import secrets
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import cached_property
from pathlib import Path

from mlops_infra.client import objects
from mlops_infra.client.code import Code
from mlops_infra.client.gpus import refuse_without_queue
from mlops_infra.client.login import home
from mlops_infra.client.objects import Recipe, made
from mlops_infra.client.project import dependencies, own_experiment, python_named
from mlops_infra.client.runs import Run, notes_by_run, own_jobs, run_of, wait_until_saved
from mlops_infra.client.saved import Kept, unsaved_error
from mlops_infra.client.session import ExistsError, Session
from mlops_infra.client.tree import ignored_among, read_tree
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.kube.node import Node
from mlops_infra.kube.pod import Pod
from mlops_infra.kube.queue import why_no_room
from mlops_infra.pod.job import RunError
from mlops_infra.pod.restore import Earlier
from mlops_infra.pod.source import Source
from mlops_infra.pod.tracking import artifact_path
from mlops_infra.pod.web import Json, RequestError

_LOGINS = ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_OLDER_PLATFORM = (
    "this platform is older than your `mlops`: MLflow's page does not show a run's files, and they cannot wait on a "
    "node while the store is away. Ask who runs it to upgrade mlops-infra, and to run `mlops-infra up`."
)


def recipe_of(session: Session, run: Run) -> Recipe:
    fields = json.loads(session.tracking.download(f"{run.artifacts}/mlops.json"))
    if fields.keys() - Recipe.__annotations__.keys():
        raise InfraError(f"A newer `mlops` has started {run.id}", remedy="Upgrade yours.")
    return Recipe(**fields)


def renew_logins(session: Session) -> list[str]:
    """Gives this person's unfinished runs the present grant, with which they save. Returns their ids."""
    renewed = []
    for job in own_jobs(session):
        if (run := run_of(job)).person == session.login.person and not run.has_ended:
            # The run's own secrets may be the keys of another store.
            own = json.loads(job["spec"]["template"]["metadata"]["annotations"]["mlops/run"])["secrets"]
            logins = {key: value for key, value in _logins(session).items() if key not in own}
            session.api("PATCH", f"secrets/{run.job}", {"stringData": logins})
            renewed.append(run.id)
    return renewed


def _logins(session: Session) -> dict[str, str]:
    return {key: value for key, value in session.login.variables.items() if key in _LOGINS}


@dataclass
class Submission:
    """A run before it starts. `code` is new code, and `locked` the versions of the run that it repeats."""

    session: Session
    recipe: Recipe
    code: Code | None = None
    locked: bytes | None = None
    say: Callable[[str], None] = lambda _: None
    # It begins with a letter, so that nothing reads it as a number.
    id: str = field(default_factory=lambda: secrets.choice("abcdef") + secrets.token_hex(4)[1:])

    @classmethod
    def of_tree(cls, session: Session, asked: Recipe, more: Sequence[str], say: Callable[[str], None]) -> Submission:
        """A run of the working tree around the current folder. `more` are packages besides the project's."""
        tree = read_tree(Path.cwd(), with_outputs=asked.kind == "release", memory=home() / "trees")
        for name, why in tree.left_out.items():
            if Path(name).is_relative_to(tree.folder) or Path(tree.folder).is_relative_to(Path(name).parent):
                say(f"{name} is left out: {why}")
        for path in ignored_among(tree, asked.command)[:5]:
            say(f"{path} is not sent, because git ignores it. To send it, add the line !/{path} to .mlopsignore")
        needs, python = (None, "") if asked.image else dependencies(tree, asked.command, more)
        if needs and not needs["source"] and tree.files.keys() & {"environment.yml", "environment.yaml", "Pipfile"}:
            say("the files of conda and Pipenv are not read: write a requirements.txt, or use --image")
        if needs and re.search(r"//[^/\s:]+:(?!\$\{)[^/\s]+@", " ".join([*needs["indexes"], *needs["packages"]])):
            remedy = "Write ${NAME} in its place, and pass it with --secret NAME."
            raise UsageError(
                "The address of an index or package has a password, which others could read", remedy=remedy
            )
        own = own_experiment(tree, asked.command) if asked.kind == "run" else None
        experiment = asked.experiment or own or asked.env.get("MLFLOW_EXPERIMENT_NAME") or tree.root.name
        recipe = replace(
            asked,
            folder=tree.folder,
            saved="." if asked.kind == "notebook" else posixpath.normpath(f"{tree.folder}/outputs"),
            ignored=tree.ignore_files(),
            needs=needs,
            python=python and python_named(asked.python or python, "--python" if asked.python else "The project"),
            experiment=experiment,
            is_continued=own in ("", experiment) or (own is None and asked.kind == "run" and bool(asked.experiment)),
            tags={"mlops.command": shlex.join(asked.command), **tree.origin(), **asked.tags},
        )
        return cls(session, recipe, Code(tree), say=say)

    @classmethod
    def again(cls, session: Session, run: Run, changes: Json, say: Callable[[str], None]) -> Submission:
        """A run with the code, the packages and the command of an earlier one."""
        tracking, recipe = session.tracking, recipe_of(session, run)
        if recipe.kind != "run":
            raise UsageError(f"{run.id} is a {recipe.kind}", remedy=f"`mlops pull {run.id}` fetches what it has saved.")
        is_resolved = "requirements.lock" in tracking.entries(run.artifacts)
        locked = tracking.download(f"{run.artifacts}/requirements.lock") if is_resolved else None
        repeated = replace(recipe, **changes, tags=recipe.tags | {"mlops.repeats": run.id})
        return cls(session, repeated, locked=locked, say=say)

    def resume(self, run: Run, *, has_own_limit: bool) -> None:
        """Has this run start with the files of an earlier one. Raises InfraError if that has none, or still runs."""
        session, say = self.session, self.say
        if run.state in ("waiting", "running"):
            remedy = f"Wait for its end with `mlops logs -f {run.id}`, or end it with `mlops stop {run.id}`."
            raise InfraError(f"{run.id} has not ended, so its files still change", remedy=remedy)
        wait_until_saved(session, [run], say)
        notes = [note for note in notes_by_run(session).get(run.id, ()) if not note.has_expired(time.time())]
        if error := unsaved_error(run, notes, ""):
            raise error
        earlier, kept = recipe_of(session, run), Kept.of(session, run)
        if kept.saved or "outputs" in session.tracking.entries(run.artifacts):
            resumes = asdict(Earlier(run.id, run.artifacts, earlier.saved))
        elif earlier.resumes:
            resumes = earlier.resumes  # It has ended before its program started.
        else:
            raise InfraError(f"{run.id} has saved no files", remedy=f"To start it anew: mlops run --again {run.id}")
        if loss := kept.loss():
            say(f"{run.id}: {loss}")
        if earlier.folder != self.recipe.folder:
            say(f"{run.id} ran in the project's folder {earlier.folder}, and its files keep their places there")
        limit = self.recipe.save_limit if has_own_limit else earlier.save_limit
        tags = {key: value for key, value in self.recipe.tags.items() if key != "mlops.repeats"}
        self.recipe = replace(self.recipe, resumes=resumes, save_limit=limit, tags=tags | {"mlops.resumes": run.id})

    @cached_property
    def nodes(self) -> list[Node]:
        """All nodes as they are when they work: one that is down or in maintenance may return."""
        found = self.session.items("nodes", namespace="")
        for spec in (one["spec"] for one in found):
            spec["taints"] = [one for one in spec.get("taints", ()) if not one["key"].startswith("node.kubernetes.io/")]
        return [Node(one) for one in found]

    @property
    def gpu(self) -> str:
        """The name of the resource: whole GPUs, unless the platform has only shared ones."""
        offered = {name for node in self.nodes for name, count in node.allocatable.items() if count != "0"}
        return next(filter(offered.__contains__, ("nvidia.com/gpu", "nvidia.com/gpu.shared")), "nvidia.com/gpu")

    def refuse_impossible(self, template: Json, count: int) -> None:
        if why := why_no_room(Pod(template), count, self.nodes, {}):
            brief = f"This could never start: it {why.removesuffix(', so lower its `parallelism`')}"
            raise InfraError(brief, remedy="Ask for less with --gpus, --cpus or --memory, or for fewer copies.")

    def secret_values(self) -> dict[str, str]:
        for name in (name for name in self.recipe.secrets if name not in os.environ):
            raise UsageError(f"The secret {name} is not set in this shell", remedy=f"export {name}=…")
        return {name: os.environ[name] for name in self.recipe.secrets}

    def draft(self, release: Json | None = None) -> Json:
        """The Job, without its place in MLflow. Raises InfraError if the platform would not take or start it."""
        about = {"id": self.id, "person": self.session.login.person, "run": "", "experiment_id": "", "artifacts": ""}
        job = objects.job(self.recipe, about, self.session.settings, self.gpu, release or {})
        if self.recipe.priority != "normal":
            refuse_without_queue(self.session, "--priority orders the queue")
        self._check_data()
        self.refuse_impossible(job["spec"]["template"], self.recipe.nodes)
        # This also tells a viewer, before anything is written.
        self.session.api(
            "POST", "secrets", made("Secret", job["metadata"]["name"], stringData=self.secret_values()), dryRun="All"
        )
        return job

    @cached_property
    def experiment_id(self) -> str:
        tracking, name = self.session.tracking, self.recipe.experiment
        try:
            found = tracking.get("experiments/get-by-name", experiment_name=name)["experiment"]
        except RequestError as error:
            if error.status != 404:
                raise
            try:
                return str(tracking.post("experiments/create", name=name)["experiment_id"])
            except RequestError as refusal:
                if not re.search("already exists", refusal.message):
                    raise
            found = tracking.get("experiments/get-by-name", experiment_name=name)["experiment"]
        if found["lifecycle_stage"] != "active":
            raise InfraError(f"The experiment {name} was deleted", remedy="Restore it in MLflow, or use --experiment.")
        return str(found["experiment_id"])

    def start(self, release: Json | None = None, more_secrets: Mapping[str, str] | None = None) -> Json:
        """Creates the Job, and returns it."""
        session, tracking = self.session, self.session.tracking
        self.draft(release)
        if self.recipe.kind != "release" and not session.settings.get("has_node_keeper"):
            self.say(_OLDER_PLATFORM)
        with ThreadPoolExecutor() as pool:
            uploads = [pool.submit(self._store_programs)]
            experiment_id = self.experiment_id
            if self.code:
                self.recipe = replace(self.recipe, code=self.code.path_in(experiment_id))
            recorded = pool.submit(self._record)
            try:
                files = {
                    "mlops.json": json.dumps(asdict(self.recipe), indent=1).encode(),
                    "requirements.lock": self.locked,
                }

                def store_file(name: str, text: bytes) -> None:
                    tracking.upload(f"{recorded.result()['artifacts']}/{name}", text)

                uploads += (pool.submit(store_file, name, text) for name, text in files.items() if text is not None)
                if self.code:
                    # In this thread, so that Ctrl-C ends a long upload.
                    self.code.store(tracking, experiment_id, self.say, self.id)
                for upload in uploads:
                    upload.result()
                about = recorded.result()
                job = objects.job(self.recipe, about, session.settings, self.gpu, release or {})
                return self._create(job, more_secrets or {})
            except BaseException:
                with suppress(RequestError):
                    tracking.end(recorded.result()["run"], "KILLED")
                raise

    def _check_data(self) -> None:
        """Finds a wrong name before the run has waited for its GPUs. Only the pod may reach another store."""
        variables = self.session.login.variables
        is_elsewhere = any(name.startswith("AWS_") for name in (*self.recipe.env, *self.recipe.secrets))
        for url in () if is_elsewhere else self.recipe.data.values():
            if "AWS_ENDPOINT_URL" not in variables:
                remedy = "Add --env AWS_ENDPOINT_URL=… --secret AWS_ACCESS_KEY_ID --secret AWS_SECRET_ACCESS_KEY"
                raise UsageError(f"Your grant has no key for {url}", remedy=remedy)
            try:
                with suppress(RequestError):
                    next(Source(url, variables, retry_seconds=0).files(page=1))
            except RunError as error:
                raise InfraError(error.args[0].rstrip("."), remedy=error.args[1]) from None

    def _store_programs(self) -> None:
        with suppress(ExistsError):
            self.session.api("POST", "configmaps", objects.programs())

    def _record(self) -> Json:
        recipe, person = self.recipe, self.session.login.person
        sizes = {name: getattr(recipe, name) for name in ("gpus", "cpus", "memory", "nodes", "image", "code", "kind")}
        sizes["data"] = " ".join(f"{url}:{folder}" for folder, url in recipe.data.items())
        tags = {"mlops.id": self.id, "mlflow.user": person, **recipe.tags}
        tags |= {f"mlops.{name}": str(value) for name, value in sizes.items() if value}
        listed = [{"key": key, "value": value[:5000]} for key, value in tags.items()]
        now, name = int(time.time() * 1000), f"{recipe.kind}-{self.id}"
        run = self.session.tracking.post(
            "runs/create", experiment_id=self.experiment_id, run_name=name, start_time=now, tags=listed
        )["run"]["info"]
        place = {
            "run": run["run_id"],
            "experiment_id": self.experiment_id,
            "artifacts": artifact_path(run["artifact_uri"]),
        }
        return {"id": self.id, "person": person, **place}

    def _create(self, job: Json, more_secrets: Mapping[str, str]) -> Json:
        """The Secret comes first, because a pod would wait seconds for it. It goes when the Job goes."""
        session, name = self.session, job["metadata"]["name"]
        logins = _logins(session)
        try:
            session.api(
                "POST", "secrets", made("Secret", name, stringData={**logins, **more_secrets, **self.secret_values()})
            )
            created = self._insist(job)
            owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": created["metadata"]["uid"]}
            session.api("PATCH", f"secrets/{name}", {"metadata": {"ownerReferences": [owner]}})
        except BaseException:
            with suppress(InfraError):
                session.api("DELETE", f"jobs/{name}", propagationPolicy="Background")
                session.api("DELETE", f"secrets/{name}")
            raise
        return created

    def _insist(self, job: Json) -> Json:
        """Creates the Job. The queue's webhooks may time out when many come at once."""
        with suppress(ExistsError):
            for pause in (1, 2, 4, 8):
                with suppress(UnreachableError):
                    return dict(self.session.api("POST", "jobs", job))
                time.sleep(pause)
            return dict(self.session.api("POST", "jobs", job))
        return dict(self.session.api("GET", f"jobs/{job['metadata']['name']}"))
