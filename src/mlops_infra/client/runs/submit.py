"""Starts a run: its code goes into the store, its record into MLflow, and its Job into the queue."""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property

from mlops_infra.client.base.folders import nodes_with, refuse_unusable_folders
from mlops_infra.client.base.gpu_types import choose_gpus, gpu_types
from mlops_infra.client.base.gpus import used_on_nodes
from mlops_infra.client.base.room import Taken, platform_requests, refuse_without_room, with_companions
from mlops_infra.client.base.session import UPGRADE, ExistsError, Session
from mlops_infra.client.base.team_values import read_values
from mlops_infra.client.project.code import Code
from mlops_infra.client.project.secret_leaks import DECLARED, refuse_leaks, secrets_to_find
from mlops_infra.client.runs.credentials import store_credentials, with_credentials_tag
from mlops_infra.client.runs.images import digest_of
from mlops_infra.client.runs.inside import ClientArchive, works_with
from mlops_infra.client.runs.remove import check_not_removed
from mlops_infra.client.runs.resuming import starting_point, wait_for_last_files, with_limit_tag, without_default_limit
from mlops_infra.client.runs.run_logins import expiry_warning, login_for
from mlops_infra.client.runs.runs import (
    RESUMES_TAG,
    Run,
    run_in_mlflow,
    run_of,
)
from mlops_infra.client.runs.schedules import store_programs
from mlops_infra.common.image_name import is_pinned
from mlops_infra.common.json_types import Json
from mlops_infra.common.threads import in_background
from mlops_infra.common.waiting import tries
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.kube.full_disks import with_room
from mlops_infra.kube.node import Node
from mlops_infra.kube.sizes import COMPACT_RUN_CPUS
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.folders import folder_names, is_in_s3
from mlops_infra.pod.contract.formats import NewerFormatError
from mlops_infra.pod.contract.jobs import PARENT_TAG, SCHEDULE_TAG
from mlops_infra.pod.contract.names import RUN_ACCOUNT, job_name_of
from mlops_infra.pod.contract.order import Gpus, Identity, Inside, Order, Rollout
from mlops_infra.pod.contract.recipe import NO_SAVE_LIMIT, Recipe
from mlops_infra.pod.contract.run_input import INPUT_TAG
from mlops_infra.pod.contract.run_login import TICKET_VARIABLE, add_ticket
from mlops_infra.pod.contract.stored_inputs import run_files_in
from mlops_infra.pod.contract.team_values import TEAM_SECRETS
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.children import record, recorded
from mlops_infra.pod.jobs.gpu_memory import with_memory
from mlops_infra.pod.jobs.images import NodeLookup
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.jobs.schedule import cron_job
from mlops_infra.pod.jobs.trials import Trial, read_trials, with_values
from mlops_infra.pod.jobs.variables import secret_entries, stored_text
from mlops_infra.pod.node_cache.source import Source


def recipe_of(session: Session, run: Run) -> Recipe:
    try:
        return without_default_limit(Recipe.from_json(session.tracking.download(f"{run.artifacts}/mlops.json")))
    except NewerFormatError:
        raise InfraError(f"A newer `mlops` has started {run.id}", remedy=UPGRADE) from None


def trials_of(session: Session, run: Run) -> list[Trial]:
    if not (sweep := recipe_of(session, run).sweep):
        raise UsageError(f"{run.id} is not a sweep")
    return read_trials(session.tracking, run.id, sweep.values)


@dataclass
class Submission:
    """A run before it starts. `code` is new code, and `locks` has artifacts by name, such as a run's versions."""

    session: Session
    recipe: Recipe
    code: Code | None = None
    locks: Mapping[str, bytes] = field(default_factory=dict)
    say: Callable[[str], None] = lambda _: None
    kept_secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The values of those secrets that do not come from the shell."""
    client: ClientArchive | None = field(default=None, repr=False)
    """The `mlops` that goes with new code."""
    calls_mlops: bool = False
    """Whether the command, or a script that it names, shows that it does."""
    command_with_values: list[str] = field(default_factory=list, repr=False)
    """The command of new code before its values were concealed."""
    # It begins with a letter, so that nothing reads it as a number.
    id: str = field(default_factory=lambda: secrets.choice("abcdef") + secrets.token_hex(4)[1:])
    _experiment: Future[Json] | None = field(default=None, init=False, repr=False)
    """MLflow's answer about the experiment, which is asked for while the Job is checked."""

    def __post_init__(self) -> None:
        self.session.refuse_old_platform()
        self._refuse_leaks()

    def keep_secrets(self, values: Mapping[str, str]) -> None:
        """Replaces `kept_secrets`. Raises InfraError if a file of new code has one of them."""
        if values != self.kept_secrets:
            self.kept_secrets = values
            self._refuse_leaks()

    def _refuse_leaks(self) -> None:
        """Raises InfraError if new code has a usual file of secrets, or the value of a secret or of the login."""
        if not self.code:
            return
        variables = {**self.session.login.variables, **self.recipe.env, **self.kept_secrets}
        for name in self.recipe.secrets:
            # A missing secret is reported when the run starts.
            with suppress(UsageError):
                variables[name] = self._secret_value(name)
        refuse_leaks(self.code.tree, self.code.files, secrets_to_find(variables, self._declared_secrets()))

    def _declared_secrets(self) -> list[str]:
        """Returns those of --secret. The others are from an --env-file or an earlier version, and may be settings."""
        return [name for name in self.recipe.secrets if name not in self.kept_secrets]

    def add_client(self) -> None:
        """Lets `mlops` work inside the run. Raises UsageError where it cannot."""
        recipe, remedy = self.recipe, "Give that to the inner runs."
        if recipe.image or recipe.nodes > 1:
            raise UsageError("`mlops` does not work inside a run with --image or --nodes", remedy=remedy)
        if recipe.python and not works_with(recipe.python):
            remedy = "Add --python 3.11, and give the inner runs the project's."
            raise UsageError(f"`mlops` does not work inside a run with Python {recipe.python}", remedy=remedy)
        if recipe.gpus:
            self.say("this run holds its GPUs also while it waits for inner runs. If it needs none itself: --gpus 0")
        self.client = ClientArchive.of_this_release()

    def choose_input(self, *, is_passed: bool) -> None:
        """Notes whether `mlops` passes standard input. Raises UsageError if the run cannot do with that."""
        recipe = self.recipe
        if not is_passed and INPUT_TAG in recipe.tags:
            raise UsageError("The earlier run got standard input, which is not stored", remedy="Add -i, and give it.")
        if is_passed and (recipe.nodes > 1 or not recipe.has_program):
            raise UsageError("-i is for one program on one node", remedy="In a distributed run, use `mlops ssh`.")
        if is_passed:
            self.recipe = replace(recipe, tags=recipe.tags | {INPUT_TAG: "true"})

    def put_below(self, outer: Inside, id_: str) -> None:
        """Makes this a run that another has started, and that ends with it."""
        tags = {PARENT_TAG: outer.id, SCHEDULE_TAG: outer.schedule}
        self.id = id_
        self.recipe = replace(self.recipe, tags=self.recipe.tags | {key: text for key, text in tags.items() if text})

    def started_before(self) -> Run | None:
        """Returns this very run, if an earlier pod of the outer run has started it."""
        if PARENT_TAG not in self.recipe.tags:
            return None
        session, name = self.session, f"{self.recipe.kind}-{self.id}"
        if job := session.api("GET", f"jobs/{name}"):
            found = run_of(job)
        elif not (earlier := recorded(session.tracking, self.experiment_id, self.id)):
            return None
        elif earlier["info"]["status"] != "RUNNING":
            found = run_in_mlflow(earlier)
        else:
            # That pod has ended before it created the Job. Its record must not be taken for the new one.
            session.tracking.end(earlier["info"]["run_id"], "KILLED")
            session.tracking.post("runs/delete-tag", run_id=earlier["info"]["run_id"], key="mlops.id")
            for secret in (name, f"version-{self.id}"):
                session.api("DELETE", f"secrets/{secret}")
            return None
        self.say(f"this run has started {self.id} before it was interrupted, and does not start it again")
        return found

    def resume(self, run: Run, *, has_own_limit: bool, snapshot: str = "") -> None:
        """Has this run start with the files of an earlier one. Raises InfraError if that has none, or still runs."""
        session, say = self.session, self.say
        wait_for_last_files(session, run, say)
        earlier = recipe_of(session, run)
        resumes = starting_point(session, run, earlier, snapshot, say)
        if earlier.folder != self.recipe.folder:
            say(f"{run.id} ran in the project's folder {earlier.folder}, and its files keep their places there")
        limit = self.recipe.save_limit if has_own_limit or earlier.save_limit == NO_SAVE_LIMIT else earlier.save_limit
        tags = {key: value for key, value in self.recipe.tags.items() if key != "mlops.repeats"}
        self.recipe = replace(self.recipe, resumes=resumes, save_limit=limit, tags=tags | {RESUMES_TAG: run.id})

    def pin_image(self, account: str) -> None:
        """Replaces the tag of --image by what it names now, for pods of this service account. Raises InfraError."""
        image = self.recipe.image
        if not image or is_pinned(image):
            return
        if digest := digest_of(self.session, image):
            self.recipe = replace(self.recipe, image=f"{image}@{digest}")
            return
        lookup = NodeLookup(
            api=self.session.api,
            nodes=self._listed_nodes,
            account=account,
            gpus=self.gpus if self.recipe.gpus else None,
            domain=self.session.settings.domain,
            say=self.say,
        )
        try:
            self.recipe = replace(self.recipe, image=lookup.pin(image))
        except RunError as error:
            raise InfraError(error.problem, remedy=error.remedy) from None

    @cached_property
    def _listed_nodes(self) -> list[Json]:
        return self.session.items("nodes", namespace="")

    @cached_property
    def nodes(self) -> list[Node]:
        """All nodes as they are when they work: one that is down or in maintenance may return."""
        nodes = self._listed_nodes
        for node in nodes:
            taints = node["spec"].get("taints", ())
            node["spec"]["taints"] = [taint for taint in taints if not taint["key"].startswith("node.kubernetes.io/")]
        return [with_room(Node(node)) for node in nodes]

    @cached_property
    def gpus(self) -> Gpus:
        """Raises InfraError if no node has GPUs of the wanted type."""
        needs_free_ones = bool(self.recipe.gpu_type) and self.recipe.nodes > 1
        nodes = self.nodes
        if needs_free_ones:
            nodes = nodes_with(folder_names(self.recipe.data), nodes) or nodes
        return choose_gpus(self.recipe, gpu_types(nodes, used_on_nodes(self.session) if needs_free_ones else None))

    @cached_property
    def _placement(self) -> Gpus:
        board = self.session.published("mlops-queue") if self.recipe.gpus else {}
        return with_memory(self.gpus, self.recipe, self._listed_nodes, board)

    @cached_property
    def _platform_requests(self) -> Taken:
        return platform_requests(self.session)

    def refuse_impossible(self, template: Json, count: int, *companions: Json) -> None:
        """Raises InfraError unless the pods fit beside the platform's own, and beside those of `companions`."""
        taken = with_companions(self._platform_requests, companions, self.nodes)
        refuse_without_room(template, count, self.nodes, taken)

    def own_pod(self, rollout: Rollout | None = None) -> Json:
        """Returns the pod template of its Job."""
        return dict(self._job(Identity(self.id, ""), rollout)["spec"]["template"])

    @cached_property
    def _team_secrets(self) -> dict[str, str]:
        return {name: stored.value for name, stored in read_values(self.session, TEAM_SECRETS).items()}

    def secret_values(self) -> dict[str, str]:
        """Returns those of --secret: from --env-file or an earlier version, else from the shell, else the team's."""
        return {name: self._secret_value(name) for name in self.recipe.secrets}

    def _secret_value(self, name: str) -> str:
        if name in self.kept_secrets:
            return self.kept_secrets[name]
        # CI gives a secret that it lacks as an empty variable.
        if not os.environ.get(name) and name in self._team_secrets:
            return self._team_secrets[name]
        if name not in os.environ:
            remedy = f"`mlops secret set {name}` stores it for the team. Or export it, or add --env-file."
            raise UsageError(f"The secret {name} is not set in this shell, nor for the team", remedy=remedy)
        return os.environ[name]

    def follow_team_secrets(self) -> list[str]:
        """Returns the secrets that have the team's values, also from the shell, and names those that differ."""
        names = []
        for name, value in self.secret_values().items():
            if self._team_secrets.get(name) == value:
                names.append(name)
            elif name in self._team_secrets:
                self.say(f"its {name} is not the team's, and will not change with `mlops secret set`")
        return names

    def secret_entries(self) -> dict[str, str]:
        """Returns what its Secret has for --secret and --env."""
        return self.secret_values() | secret_entries(self.recipe.env)

    def draft(self, rollout: Rollout | None = None) -> Json:
        """Returns the Job, without its place in MLflow. Raises InfraError if the platform would not start it."""
        taken = in_background(lambda: self._platform_requests)
        # This also tells a viewer, before anything is written.
        trial = in_background(self._try_secret)
        job = self._job(Identity(self.id, self.session.login.person), rollout)
        if self.recipe.priority != "normal" and not self.session.settings.has_queue:
            remedy = "Ask your administrator to set `ml.queue: true` and run `mlops-infra up`."
            raise InfraError("--priority orders the queue, which this platform lacks", remedy=remedy)
        if earlier := self.recipe.resumes:
            # `--again` starts from the same files as the run that it repeats.
            check_not_removed(self.session, earlier.id, earlier.artifacts, lambda _: None)
        for files in run_files_in(self.recipe.data.values()):
            check_not_removed(self.session, files.id, files.artifacts, lambda _: None)
        first = with_values(self.recipe, self.recipe.sweep.values[0]) if self.recipe.sweep else self.recipe
        refuse_unusable_folders(self.session, self.recipe)
        self._check_data(first)
        taken.result()
        if self.recipe.sweep or self.recipe.timetable:
            order = self._order(Identity(self.id, ""), None)
            of_a_run = objects.job(
                replace(order, recipe=replace(first, kind="run", cpus=order.recipe.cpus)), self.session.settings
            )
            # The pod of a sweep runs as long as its runs.
            companions = [job["spec"]["template"]] if self.recipe.sweep else []
            self.refuse_impossible(of_a_run["spec"]["template"], first.nodes, *companions)
        else:
            self.refuse_impossible(job["spec"]["template"], self.recipe.nodes)
        trial.result()
        return job

    def _try_secret(self) -> None:
        secret = manifest("Secret", job_name_of(self.recipe.kind, self.id), stringData=self.secret_entries())
        self.session.api("POST", "secrets", secret, dryRun="All")

    def _read_experiment(self) -> Json:
        asked = self.session.tracking.get("experiments/get-by-name", experiment_name=self.recipe.experiment)
        return dict(asked["experiment"])

    @cached_property
    def experiment_id(self) -> str:
        tracking, name = self.session.tracking, self.recipe.experiment
        try:
            found = self._experiment.result() if self._experiment else self._read_experiment()
        except RequestError as error:
            if error.status != 404:
                raise
            try:
                return str(tracking.post("experiments/create", name=name)["experiment_id"])
            except RequestError as refusal:
                if not re.search("already exists", refusal.message):
                    raise
            found = self._read_experiment()
        if found["lifecycle_stage"] != "active":
            remedy = f"mlflow experiments restore --experiment-id {found['experiment_id']}, or use another experiment."
            raise InfraError(f"The experiment {name} was deleted", remedy=remedy)
        return str(found["experiment_id"])

    def start(
        self,
        rollout: Rollout | None = None,
        *,
        labels: Mapping[str, str] | None = None,
        more_secrets: Mapping[str, str] | None = None,
    ) -> Json:
        """Creates the Job, and returns it."""
        tracking = self.session.tracking
        self._experiment = in_background(self._read_experiment)
        self.recipe = with_credentials_tag(self.session, with_limit_tag(self.recipe))
        self.draft(rollout)
        if self.recipe.has_program or self.recipe.sweep:
            if warning := expiry_warning(self.session, self.recipe):
                self.say(warning)
            self.pin_image(RUN_ACCOUNT)
        with ThreadPoolExecutor() as pool:
            uploads = [pool.submit(store_programs, self.session)]
            uploads.append(pool.submit(store_credentials, self.session, self.recipe))
            experiment_id = self.experiment_id
            if self.code:
                self.recipe = replace(self.recipe, code=self.code.path_in(experiment_id))
            if self.client:
                stored = self.client.description(experiment_id, self.session.login.mlflow_url)
                self.recipe = replace(self.recipe, client=stored)
                uploads.append(pool.submit(tracking.upload, stored.path, self.client.content))
            own = Identity(self.id, self.session.login.person, experiment_id=experiment_id)
            identity = pool.submit(record, tracking, self.recipe, own)

            def store_file(name: str, content: bytes) -> None:
                tracking.upload(f"{identity.result().artifacts}/{name}", content)

            try:
                uploads.append(pool.submit(store_file, "mlops.json", stored_text(self.recipe)))
                uploads += (pool.submit(store_file, name, content) for name, content in self.locks.items())
                if self.code:
                    # In this thread, so that Ctrl-C ends a long upload.
                    self.code.store(tracking, experiment_id, self.say, self.id)
                for upload in uploads:
                    upload.result()
                return self._create(self._job(identity.result(), rollout, labels), more_secrets or {})
            except BaseException:
                with suppress(RequestError):
                    tracking.end(identity.result().run, "KILLED")
                raise

    def _order(self, identity: Identity, rollout: Rollout | None) -> Order:
        recipe = self.recipe
        if not recipe.cpus and not rollout and self.session.is_compact:
            # The runs of a sweep or a schedule inherit this from the order.
            recipe = replace(recipe, cpus=COMPACT_RUN_CPUS)
        return Order(
            recipe=recipe,
            identity=identity,
            cache_size=self.session.settings.cache_size,
            rollout=rollout,
            placement=self._placement,
        )

    def _job(self, identity: Identity, rollout: Rollout | None, labels: Mapping[str, str] | None = None) -> Json:
        return objects.job(self._order(identity, rollout), self.session.settings, labels)

    def check_timetable(self) -> None:
        """Raises InfraError unless the API would accept the CronJob. Its cron knows less than ours."""
        wanted = cron_job(self._order(Identity(self.id, ""), None), self.session.settings)
        with suppress(ExistsError):
            self.session.api("POST", "cronjobs", wanted, dryRun="All")

    def _check_data(self, recipe: Recipe) -> None:
        """Finds a wrong name before the run has waited for its GPUs. Only the pod may reach another store."""
        variables = self.session.login.variables
        if recipe.has_own_store:
            return
        to_be_copied = {recipe.weights.url} if recipe.weights else set()
        for url in {address for address in recipe.data.values() if is_in_s3(address)} - to_be_copied:
            if "AWS_ENDPOINT_URL" not in variables:
                remedy = "Add --env AWS_ENDPOINT_URL=… --secret AWS_ACCESS_KEY_ID --secret AWS_SECRET_ACCESS_KEY"
                raise UsageError(f"Your grant has no key for {url}", remedy=remedy)
            try:
                with suppress(RequestError):
                    next(Source(url, variables, retry_seconds=0).files(page=1))
            except RunError as error:
                raise InfraError(error.problem.rstrip("."), remedy=error.remedy) from None

    def _create(self, job: Json, more_secrets: Mapping[str, str]) -> Json:
        """Creates the Job and its Secret, which goes with it. That comes first, or a pod would wait seconds."""
        session, name = self.session, job["metadata"]["name"]
        logins = login_for(session, self.recipe)
        add_ticket(job, logins.get(TICKET_VARIABLE, ""))
        secret = manifest("Secret", name, stringData={**logins, **more_secrets, **self.secret_entries()})
        secret["metadata"]["annotations"] = {DECLARED: " ".join(self._declared_secrets())}
        try:
            session.api("POST", "secrets", secret)
            created = self._post_job(job)
            owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": created["metadata"]["uid"]}
            session.api("PATCH", f"secrets/{name}", {"metadata": {"ownerReferences": [owner]}})
        except BaseException:
            with suppress(InfraError):
                session.api("DELETE", f"jobs/{name}", propagationPolicy="Background")
                session.api("DELETE", f"secrets/{name}")
            raise
        return created

    def _post_job(self, job: Json) -> Json:
        """Sends the Job, and repeats that: the queue's webhooks may time out when many come at once."""
        with suppress(ExistsError):
            for is_last in tries((1, 2, 4, 8)):
                try:
                    return dict(self.session.api("POST", "jobs", job))
                except UnreachableError:
                    if is_last:
                        raise
        return dict(self.session.api("GET", f"jobs/{job['metadata']['name']}"))
