"""A new version of an endpoint. `pod.serving.release` does the roll-out, so a laptop may be closed meanwhile."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from mlops_infra.client.base.folders import refuse_unusable_folders
from mlops_infra.client.base.gpu_types import gpu_types
from mlops_infra.client.base.login import ca_copy
from mlops_infra.client.base.room import refuse_without_room
from mlops_infra.client.base.run_options import EndpointOptions, Options, seconds_of
from mlops_infra.client.base.session import Session
from mlops_infra.client.project.defaults import with_defaults
from mlops_infra.client.project.env_files import read_env_files
from mlops_infra.client.runs.credentials import with_credentials_tag
from mlops_infra.client.runs.prepare import submission_of_tree
from mlops_infra.client.runs.runs import ENDPOINT_TAG, Run, run_of
from mlops_infra.client.runs.schedules import find_schedule
from mlops_infra.client.runs.submit import Submission
from mlops_infra.client.serving.borrowing import USE_REPLACE, refuse_borrowing
from mlops_infra.client.serving.checks import read_checks
from mlops_infra.client.serving.endpoint_keys import Keys
from mlops_infra.client.serving.endpoints import NAME, refuse_old_gateway, releases_under_way, url_of
from mlops_infra.client.serving.gateway import Program
from mlops_infra.client.serving.identity import with_digests
from mlops_infra.client.serving.kept_options import Earlier, entries_for_keeping, lasting, without_env
from mlops_infra.client.serving.language_models import (
    ENGINE_PORT,
    HEALTH,
    engine_for,
    example_for_curl,
    is_language_model,
    warn_about_scaling,
    with_own_defaults,
)
from mlops_infra.client.serving.model_files import model_files, name_in
from mlops_infra.client.serving.model_names import with_names
from mlops_infra.client.serving.rollback import why_not_automatically
from mlops_infra.client.serving.router_object import start_router
from mlops_infra.client.serving.served_model import MODEL_PORT, model_recipe
from mlops_infra.client.serving.serving_objects import Serving, Version, recording_of, rollout_of
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.kube.sizes import COMPACT_REPLICA_CPUS
from mlops_infra.pod.contract.endpoints import ENDPOINT, knows_replay, records_folder
from mlops_infra.pod.contract.keys import DEFAULT_CALLER
from mlops_infra.pod.contract.model_inputs import LENIENT_INPUTS, STRICT_SINCE
from mlops_infra.pod.contract.names import CHECKS, ENDPOINT_KEY
from mlops_infra.pod.contract.order import USUAL_SHARE, Rollout
from mlops_infra.pod.contract.programs_release import has_older_programs
from mlops_infra.pod.contract.sleep import ALL_MODELS
from mlops_infra.pod.contract.team_values import OF_TEAM
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.serving.switching import ROUTING

_LONGEST_EXAMPLE = 2000
_HAS_SESSIONS = re.compile(rb"(?m)^\s*(?:import|from) +(gradio|streamlit|chainlit|nicegui)\b")
"""The imports of a page whose requests all have to reach one replica."""
_ACCOUNT_OF_REPLICAS = "default"


def check_version(words: Sequence[str], endpoint: EndpointOptions, resume: str) -> None:
    """Raises UsageError unless these arguments of `mlops serve` go together."""
    is_preset = is_model(words) or is_language_model(words)
    if is_preset:
        if endpoint.port or endpoint.health:
            raise UsageError("--port and --health are for your own server", remedy="Leave that out.")
    elif not (words and endpoint.name):
        brief = "Give models:/NAME@ALIAS, hf://NAME or s3://…, or else --name, --port and a command"
        raise UsageError(brief, remedy="mlops serve --help")
    elif not (endpoint.port or endpoint.keep):
        remedy = (
            "Add --port with the port on which your server listens. A model is models:/NAME@ALIAS or hf://ORG/NAME."
        )
        raise UsageError("--port is missing", remedy=remedy)
    if is_preset and (resume or endpoint.grpc or endpoint.sticky):
        raise UsageError("--resume, --grpc and --sticky are for your own server", remedy="Leave that out.")
    if endpoint.grpc and endpoint.check:
        raise UsageError("--check sends HTTP requests, and cannot be combined with --grpc", remedy="Leave it out.")
    if endpoint.grpc and endpoint.record:
        raise UsageError("--record stores HTTP requests, and cannot be combined with --grpc", remedy="Leave it out.")
    if not is_model(words) and endpoint.value("batch") > 1:
        raise UsageError("--batch is only for MLflow models", remedy="Leave it out.")


def is_model(words: Sequence[str]) -> bool:
    return len(words) == 1 and words[0].startswith("models:")


@dataclass(frozen=True)
class NewVersion:
    """A version before its release: the run that releases it, and how it is to be served."""

    submission: Submission
    serving: Serving

    @classmethod
    def prepare(  # noqa: PLR0917
        cls,
        session: Session,
        words: Sequence[str],
        endpoint: EndpointOptions,
        options: Options,
        folder: Path,
        say: Callable[[str], None],
    ) -> NewVersion:
        """Prepares a model, or the project's own server, and says which options that changes."""
        name, is_own = _host_name(endpoint.name, words), not (is_model(words) or is_language_model(words))
        running, kept_secrets = _running(session, name), {}
        kept_settings: list[str] = []
        env_files = read_env_files(options, folder, say)
        if is_language_model(words) and not (running and endpoint.keep):
            endpoint = with_own_defaults(endpoint)
        has_one_node = session.is_compact
        if has_one_node and not (running and endpoint.keep):
            endpoint = replace(endpoint, replicas=endpoint.replicas or 1)
        if running:
            refuse_old_gateway(session, name)
            earlier = Earlier(session, running)
            if endpoint.keep:
                kept_secrets = earlier.secrets_for_keeping(options.secrets)
                kept_settings = earlier.settings_among(kept_secrets)
                endpoint, options = earlier.kept(endpoint, options, is_model=not is_own)
            if is_language_model(words) and len(words) == 1 and (for_engine := earlier.engine_words()):
                say(f"the engine {'keeps' if endpoint.keep else 'no longer gets'} {shlex.join(for_engine)}")
                words = [*words, *for_engine] if endpoint.keep else words
            earlier.show_changes(lasting(endpoint, env_files.add_to(options)), say, keeps=endpoint.keep)
        options = env_files.add_to(options)
        kept_secrets.update(env_files.secrets)
        check_version(words, replace(endpoint, keep=False), "")
        if options.as_of and not is_own:
            raise UsageError("--as-of is for your own server", remedy="Pin the packages of a model with --with.")
        serving = _serving(session, name, endpoint, options, is_model=is_model(words))
        checks = _checks(endpoint.check, folder, words, serving)
        if has_one_node:
            serving = replace(serving, usual_cpus=COMPACT_REPLICA_CPUS)
        if is_own:
            options = with_defaults(options, "release", folder, say)
        recipe = replace(options.recipe("release", words), experiment="mlops-endpoints")
        if is_model(words):
            recipe = model_recipe(session, words[0], name, endpoint.value("batch"), recipe, options, say)
            submission = Submission(session, recipe, say=say)
        elif is_language_model(words):
            submission = Submission(session, recipe, say=say, kept_secrets=kept_secrets)
            serving = _add_engine(submission, serving, words, options, running)
            warn_about_scaling(recipe, endpoint, say)
        else:
            submission = submission_of_tree(
                session, recipe, options.packages, folder, say, as_of=options.as_of, env_files=env_files
            )
            if endpoint.sticky is None:
                serving = _sticky_if_needed(serving, submission)
        submission.keep_secrets(kept_secrets)
        submission.locks = {**submission.locks, **checks}
        tags = submission.recipe.tags | env_files.tags(kept_settings) | {ENDPOINT_TAG: name}
        submission.recipe = replace(submission.recipe, tags=tags)
        return cls(submission, replace(serving, replaces=serving.replaces and running is not None))

    def plan(self) -> Rollout:
        """Returns its objects. Raises InfraError if the endpoint cannot have its name or its replicas."""
        session, name = self.submission.session, self.serving.name
        rollout, running = self._rollout(stored=""), _running(session, name)
        self._refuse_taken_host(rollout.serving["ingresses"]["spec"]["rules"][0]["host"])
        if find_schedule(session, name):
            raise InfraError(f"A schedule has the name {name}", remedy="Choose another --name.")
        if others := releases_under_way(session, name):
            remedy = f"Wait for it: mlops logs -f {others[0].id}"
            if others[0].is_held:
                remedy = f"Its canary waits for a decision: `mlops promote {name}` or `mlops rollback {name}`"
            raise InfraError(f"{others[0].person} is releasing {name}", remedy=remedy)
        template = rollout.serving["deployments"]["spec"]["template"]
        own_pod = self.submission.own_pod(rollout)
        refuse_unusable_folders(self.submission.session, self.submission.recipe)
        self.submission.refuse_impossible(template, self.serving.replicas, own_pod)
        if running and not self.serving.replaces:
            self._refuse_coexistence(template, running, own_pod)
        refuse_borrowing(self.submission, self.serving, running)
        self.submission.draft(rollout)
        return rollout

    def release(self) -> Run:
        """Starts the release, and returns its run."""
        submission, session, labels = self.submission, self.submission.session, {ENDPOINT: self.serving.name}
        if earlier := submission.started_before():
            return earlier
        self.plan()
        if self.serving.sleep_after or self.serving.program == "engine":
            start_router(session)
        if self.serving.options.get("image"):
            submission.pin_image(_ACCOUNT_OF_REPLICAS)
        if self.serving.program == "model":
            self._say_if_stricter()
        if self.serving.replaces:
            submission.say(f"{self.serving.name} will not answer between the old version's end and the new one's start")
        # Not among the artifacts of the run, which somebody may delete.
        rollout = self._rollout(stored=f"{submission.experiment_id}/versions/{submission.id}.tar.gz")
        keys = Keys(session, self.serving.name, submission.say)
        rollout = replace(rollout, keeps_keys=not keys.create(), has_checks=CHECKS in submission.locks)
        running = _running(session, self.serving.name)
        if running:
            values = submission.recipe.env | submission.secret_values()
            rollout = replace(
                rollout, only_alerts=why_not_automatically(Earlier(session, running), self.serving, values)
            )
            self._say_if_overloaded(running)
        if recording := self.serving.recording:
            readers = "the team" if session.settings.team else "everybody with a grant"
            place = f"s3://{session.settings.bucket}/{records_folder(self.serving.name)}"
            submission.say(
                f"{recording.share}% of the requests are recorded in {place} for {recording.days} day(s), "
                f"where {readers} can read them"
            )
        rollout = with_digests(rollout, submission, self.serving, running)
        for_replay = {}
        if running and not knows_replay(running["spec"]["template"]):
            for_replay[ENDPOINT_KEY] = keys.of(DEFAULT_CALLER)
        if values := submission.secret_entries() | entries_for_keeping(self.serving.options):
            secret = manifest("Secret", f"version-{submission.id}", labels, stringData=values)
            secret["metadata"]["annotations"] = {OF_TEAM: " ".join(submission.follow_team_secrets())}
            session.api("POST", "secrets", secret)
        return run_of(submission.start(rollout, labels=labels, more_secrets=for_replay))

    def curl_line(self) -> str:
        """Returns a command that calls the endpoint: with the model's own example, if it has a short one."""
        session, model, name = self.submission.session, self.submission.recipe.model, self.serving.name
        if self.serving.program == "grpc":
            return self._grpcurl_line()
        path, body = f"/v2/models/{name}" if model else self.serving.health or "/", ""
        if model and "serving_input_example.json" in session.tracking.entries(model):
            example = json.dumps(json.loads(session.tracking.download(f"{model}/serving_input_example.json")))
            if len(example) < _LONGEST_EXAMPLE:
                path, body = "/invocations", f" -H 'Content-Type: application/json' -d {shlex.quote(example)}"
        if self.serving.model_name:
            path, body = example_for_curl(name, self.serving.model_path)
        curl = "curl -sS" if self.serving.is_public else f"mlops key --header {name} | curl -sS -H @-"
        if session.tracking.server.ca_file:
            curl += f" --cacert {shlex.quote(str(ca_copy()))}"
        return f"{curl} {shlex.quote(url_of(session, name) + path)}{body}"

    def _say_if_overloaded(self, running: Json) -> None:
        replicas = running["spec"]["replicas"]
        if self.serving.share > USUAL_SHARE and self.serving.share * replicas > 100:
            self.submission.say(
                f"warning: the canary is one replica, and gets more requests than each of the {replicas} old ones had"
            )

    def _say_if_stricter(self) -> None:
        """Says so if the served model has MLflow's conversions, and the new one will not."""
        running = _running(self.submission.session, self.serving.name)
        if running is None or LENIENT_INPUTS in self.submission.recipe.env:
            return
        template = running["spec"]["template"]
        variables = [variable["name"] for variable in template["spec"]["containers"][0].get("env", ())]
        if LENIENT_INPUTS in variables or has_older_programs(template, than=STRICT_SINCE):
            self.submission.say(f"a new version refuses 3.7 for a whole number, unless it has --env {LENIENT_INPUTS}=1")

    def _grpcurl_line(self) -> str:
        session, name, line = self.submission.session, self.serving.name, "grpcurl"
        if not self.serving.is_public:
            line = f"KEY=$(mlops key {name}) grpcurl -expand-headers -H 'Authorization: Bearer ${{KEY}}'"
        if session.tracking.server.ca_file:
            line += f" -cacert {shlex.quote(str(ca_copy()))}"
        host = url_of(session, name).removeprefix("https://")
        return f"{line} {host if ':' in host else f'{host}:443'} list"

    def _rollout(self, *, stored: str) -> Rollout:
        submission = self.submission
        recipe = with_credentials_tag(submission.session, submission.recipe)
        if recipe.weights:
            recipe = with_names(recipe, self.serving.name, _running(submission.session, self.serving.name))
        version = Version(
            id=submission.id,
            stored=stored,
            serving=replace(self.serving, options=without_env(self.serving.options)),
            recipe=recipe,
            settings=submission.session.settings,
            gpus=submission.gpus,
            in_secret=list(submission.recipe.env),
            has_other_image=bool(recipe.image),
        )
        return rollout_of(version)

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

    def _refuse_coexistence(self, template: Json, running: Json, own_pod: Json) -> None:
        """Raises InfraError if the new version cannot answer beside the old one."""
        was_grpc = "GRPC" in running["spec"]["template"]["metadata"]["annotations"].get(ROUTING, "")
        if was_grpc != (self.serving.program == "grpc"):
            brief = "Only one of the two versions has --grpc, so they cannot share the requests"
            raise InfraError(brief, remedy=f"{USE_REPLACE}, or choose another --name.")
        try:
            refuse_without_room(template, self.serving.replicas + 1, self.submission.nodes, {})
            self.submission.refuse_impossible(template, self.serving.replicas, own_pod, running["spec"]["template"])
        except InfraError as error:
            cause = "A new version starts before the old one ends."
            raise InfraError(error.brief, cause=cause, remedy=f"{USE_REPLACE}, or use fewer --replicas.") from None


def _check_takes_effect(session: Session, name: str, endpoint: EndpointOptions) -> None:
    """Raises InfraError if an option for holding or recording would have no effect."""
    if endpoint.hold and not _running(session, name):
        raise UsageError(f"{name} has no version yet, so there is no canary to hold", remedy="Leave out --hold.")
    if (endpoint.record_share or endpoint.record_days) and not endpoint.record:
        raise UsageError("--record-share and --record-days need --record", remedy="Add --record, or leave them out.")
    if endpoint.record and not session.settings.bucket:
        remedy = "Ask your administrator to name one under `ml.buckets` in cluster.yaml."
        raise InfraError("--record needs a bucket, and this namespace has none", remedy=remedy)


def _checks(file: str, folder: Path, words: Sequence[str], serving: Serving) -> dict[str, bytes]:
    """Returns the artifact with the requests of --check, if that is given."""
    if not file:
        return {}
    return {CHECKS: read_checks(file, folder, serving.name, "engine" if is_language_model(words) else serving.program)}


def _running(session: Session, name: str) -> Json | None:
    found: Json | None = session.api("GET", f"deployments/serve-{name}")
    if found and ENDPOINT not in found["metadata"].get("labels", {}):
        raise InfraError(f"The Deployment serve-{name} was not created by `mlops`", remedy="Choose another --name.")
    return found


def _add_engine(
    submission: Submission, serving: Serving, words: Sequence[str], options: Options, running: Json | None
) -> Serving:
    """Gives the submission the recipe of a language model's engine, and returns how that is served."""
    session, nodes = submission.session, submission.nodes
    files = model_files(session, words[0], submission.secret_values().get("HF_TOKEN", "").strip())
    types = gpu_types(nodes, None)
    engine = engine_for(
        files, words[1:], submission.recipe, options, session.settings, types, nodes, submission.say, running
    )
    submission.recipe = engine.recipe
    return replace(
        serving, program="engine", port=ENGINE_PORT, health=HEALTH, usual_memory=engine.memory,
        has_engine_metrics=engine.has_metrics, model_name=files.name, model_path=engine.path,
    )  # fmt: skip


def _sticky_if_needed(serving: Serving, submission: Submission) -> Serving:
    if library := _library_with_sessions(submission):
        submission.say(f"each browser stays with one replica, as {library} needs it (--no-sticky)")
        return replace(serving, is_sticky=True)
    return serving


def _library_with_sessions(submission: Submission) -> str:
    """Returns the library for web pages that a script or module in the command imports, if it is one of those."""
    files, command = submission.code.files if submission.code else dict[str, bytes](), submission.recipe.command
    named = set(re.findall(r"\w+", " ".join(command)))
    scripts = [path for path in files if path.endswith(".py") and set(re.findall(r"\w+", Path(path).stem)) <= named]
    found = (match[1].decode() for path in scripts for match in _HAS_SESSIONS.finditer(files[path]))
    return next(found, "streamlit" if "streamlit" in named else "")


def _host_name(given: str, words: Sequence[str]) -> str:
    """Returns the name that was given, or else one that is derived from the model's."""
    model = ""
    if is_model(words):
        model = re.split("[@/]", words[0].removeprefix("models:/"))[0]
    elif is_language_model(words):
        model = name_in(words[0])
    name = given or re.sub(r"[^a-z0-9]+", "-", model.lower()).strip("-")
    if not NAME.fullmatch(name):
        remedy = "Give --name up to 50 of a-z, 0-9 and `-`."
        raise UsageError(f"`{given or model}` cannot begin a host name", remedy=remedy)
    if name == ALL_MODELS:
        raise UsageError(f"{name} is the name of the URL for all language models", remedy="Choose another --name.")
    return name


def _serving(session: Session, name: str, endpoint: EndpointOptions, options: Options, *, is_model: bool) -> Serving:
    endpoint.check_max_replicas()
    _check_takes_effect(session, name, endpoint)
    replicas, has_gpus = endpoint.value("replicas"), bool(options.limits().get("gpus"))
    own_protocol: Program = "grpc" if endpoint.grpc else "http"
    return Serving(
        person=session.login.person,
        name=name,
        program="model" if is_model else own_protocol,
        port=endpoint.port or MODEL_PORT,
        health=f"/{endpoint.health.lstrip('/')}" if endpoint.health else "",
        is_public=endpoint.value("public"),
        is_sticky=bool(endpoint.sticky),
        replicas=replicas,
        max_replicas=endpoint.max_replicas or replicas * (1 if has_gpus else 2),
        trial=seconds_of(endpoint.value("canary"), "--canary"),
        start_timeout=seconds_of(endpoint.value("start_timeout"), "--start-timeout"),
        hang_timeout=seconds_of(endpoint.value("hang_timeout"), "--hang-timeout"),
        sleep_after=endpoint.idle_seconds,
        replaces=endpoint.replace,
        allows_slower=endpoint.allow_slower,
        allows_different=endpoint.allow_different,
        keeps_options=endpoint.keep,
        repeats=endpoint.allow_repeat,
        share=endpoint.share or USUAL_SHARE,
        holds=endpoint.hold,
        options=lasting(endpoint, options),
        recording=recording_of(lasting(endpoint, options)),
    )
