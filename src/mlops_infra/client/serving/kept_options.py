"""The options of the version that serves: what a new release changes of them, and what `--keep` reuses."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import replace
from functools import cached_property
from typing import Any

from mlops_infra.client.base.run_options import ENDPOINT_DEFAULTS, EndpointOptions, Options
from mlops_infra.client.base.session import Session
from mlops_infra.client.base.team_values import read_values
from mlops_infra.client.project.defaults import merged_with
from mlops_infra.client.runs.runs import find_run
from mlops_infra.client.runs.submit import recipe_of
from mlops_infra.client.serving.language_models import is_language_model
from mlops_infra.client.serving.masked_log import names_and_command
from mlops_infra.client.serving.served_model import SERVER_PACKAGES
from mlops_infra.client.serving.serving_objects import OPTIONS
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.credentials import is_credential
from mlops_infra.pod.contract.endpoints import SERVES
from mlops_infra.pod.contract.team_values import OF_TEAM, TEAM_SECRETS
from mlops_infra.pod.jobs.variables import texts_of
from mlops_infra.pod.serving.switching import version_of

_OF_ENDPOINT = (*ENDPOINT_DEFAULTS, "max_replicas", "port", "health", "sticky", "check")
_OF_PROGRAM = ("gpus", "cpus", "memory", "env", "secrets", "packages", "python", "as_of", "image", "data")
_ONLY_OF_COMMANDS, _ONLY_OF_MODELS = ("port", "health", "grpc", "sticky", "as_of"), ("batch",)
_OF_RECORDING = ("record_share", "record_days")
_SPELLED = {"secrets": "--secret", "packages": "--with"}
_ENV_NAMES = "env_names"
_ENV_ENTRY = "MLOPS_ENV"
"""The entry of a version's Secret with its --env, as JSON."""


def lasting(endpoint: EndpointOptions, options: Options) -> Json:
    """Returns the options that describe a version, by their fields, as far as they differ from the defaults."""
    values = {name: getattr(endpoint, name) for name in _OF_ENDPOINT}
    values |= {name: getattr(options, name) for name in _OF_PROGRAM}
    values |= {"env": dict(options.env), "gpus": str(options.gpus or "")}
    values = {name: list(value) if isinstance(value, tuple) else value for name, value in values.items()}
    if values["sticky"] is False:
        return _without_defaults(values) | {"sticky": False}
    return _without_defaults(values)


def without_env(values: Json) -> Json:
    """Returns options for the annotation of a pod.

    The names of --env are also among the secrets there, so that `--keep` of release 0.5 asks for their values.
    """
    names = list(values.get("env", ()))
    if not names:
        return values
    others = {name: value for name, value in values.items() if name != "env"}
    return others | {_ENV_NAMES: names, "secrets": [*values.get("secrets", ()), *names]}


def entries_for_keeping(values: Json) -> dict[str, str]:
    """Returns what the version's Secret needs to undo `without_env`."""
    return {_ENV_ENTRY: json.dumps(values["env"])} if "env" in values else {}


def _without_defaults(values: Json) -> Json:
    return {name: value for name, value in values.items() if value and value != ENDPOINT_DEFAULTS.get(name)}


class Earlier:
    """The options of the version that a Deployment serves."""

    def __init__(self, session: Session, deployment: Json) -> None:
        self._session, self._deployment, self._template = session, deployment, deployment["spec"]["template"]
        self._problem: Exception | None = None
        text = self._template["metadata"]["annotations"].get(OPTIONS)
        self.is_complete = bool(text)
        """Without the annotation, --python, --canary and --start-timeout are unknown."""
        self.values: Json = json.loads(text) if text else self._read_from_objects()
        if names := self.values.pop(_ENV_NAMES, None):
            self._restore_env(names)

    def kept(self, endpoint: EndpointOptions, options: Options, *, is_model: bool) -> tuple[EndpointOptions, Options]:
        """Returns the options with the earlier value of each that is not given. Raises InfraError."""
        if self._problem:
            brief = "The options of the current version cannot be read"
            raise InfraError(brief, details=str(self._problem), remedy="Give all of them, without --keep.")
        unfit: tuple[str, ...] = _ONLY_OF_COMMANDS if is_model else _ONLY_OF_MODELS
        if endpoint.record is False:
            unfit += _OF_RECORDING
        values = {name: value for name, value in self.values.items() if name not in unfit}
        omitted = [name for name in _OF_ENDPOINT if name in values and not endpoint.has(name)]
        earlier = {name: values[name] for name in _OF_PROGRAM if name in values}
        return (
            replace(endpoint, **{name: values[name] for name in omitted}),
            merged_with(options, Options(**earlier), earlier)[0],
        )

    def engine_words(self) -> list[str]:
        """Returns the words after `--`, if it serves a language model."""
        serves = self._template["metadata"]["annotations"][SERVES]
        return shlex.split(serves)[1:] if is_language_model([serves]) else []

    def secrets(self) -> dict[str, str]:
        return texts_of(self._secret) if self.values.get("secrets") else {}

    def secrets_for_keeping(self, given: Container[str]) -> dict[str, str]:
        """Returns its secrets that are not given again, with the present values of those that were the team's."""
        secrets = self.secrets()
        names = self._secret["metadata"].get("annotations", {}).get(OF_TEAM, "").split() if secrets else []
        of_team = read_values(self._session, TEAM_SECRETS) if names else {}
        secrets |= {name: of_team[name].value for name in names if name in of_team}
        return {name: value for name, value in secrets.items() if name not in given}

    def settings_among(self, secrets: Iterable[str]) -> list[str]:
        """Returns those that are known to be ordinary settings of an --env-file, which its log does not mask."""
        masked, _ = names_and_command(self._template["spec"]["containers"][0])
        return [name for name in secrets if masked and name not in masked]

    def credentials(self) -> dict[str, str]:
        """Returns the values of its --secret, and those of its --env that look like credentials."""
        stored = self.secrets()
        of_env = {name: value for name, value in self.values.get("env", {}).items() if is_credential(name, value)}
        return of_env | {name: stored.get(name, "") for name in self.values.get("secrets", ())}

    @cached_property
    def _secret(self) -> Json:
        return self._session.api("GET", f"secrets/version-{version_of(self._template)}") or {}

    def _restore_env(self, names: list[str]) -> None:
        if secrets := self.values.pop("secrets")[: -len(names)]:
            self.values["secrets"] = secrets
        if text := texts_of(self._secret).get(_ENV_ENTRY):
            self.values["env"] = json.loads(text)
        else:
            self._problem = LookupError("the Secret with its --env is missing")

    def changes_to(self, now: Json) -> str:
        return "; ".join(line for name in (*_OF_ENDPOINT, *_OF_PROGRAM) for line in self._changes(name, now))

    def show_changes(self, now: Json, say: Callable[[str], None], *, keeps: bool) -> None:
        if changes := self.changes_to(now):
            say(f"this changes: {changes}")
        if self.values.keys() - now.keys() and not keeps:
            say("options that are not given are reset; --keep reuses them")

    def _changes(self, name: str, now: Json) -> Iterator[str]:
        option = _SPELLED.get(name, f"--{name.replace('_', '-')}")
        old, new = (values.get(name, ENDPOINT_DEFAULTS.get(name)) for values in (self.values, now))
        if old == new or (name in _OF_RECORDING and not now.get("record")):
            return
        if isinstance(old or new, list | dict):
            old, new = old or [], new or []
            yield from (f"without {option} {item}" for item in old if item not in new)
            yield from (f"with {option} {item}" for item in new if item not in old)
            if name == "env":
                yield from (
                    f"{option} {key} has a different value" for key in old if key in new and old[key] != new[key]
                )
        elif isinstance(old, bool) or isinstance(new, bool):
            yield f"with {option}" if new else f"without {option}"
        else:
            yield f"{option} from {old or 'the default'} to {new or 'the default'}"

    def _read_from_objects(self) -> Json:
        """Returns the options of a version without the annotation, from its objects and its recipe in MLflow."""
        session, gateway = self._session, self._template["spec"]["containers"][1]
        told = {variable["name"]: variable.get("value", "") for variable in gateway["env"]}
        is_model = self._template["metadata"]["annotations"][SERVES].startswith("models:")
        values: dict[str, Any] = {"public": not gateway.get("envFrom")}
        if not is_model:
            values |= {"port": int(told["PORT"]), "health": told["HEALTH"]}
        autoscaler = session.api("GET", f"horizontalpodautoscalers/{self._deployment['metadata']['name']}")
        try:
            recipe = recipe_of(session, find_run(session, version_of(self._template)))
        except (InfraError, RequestError) as error:
            self._problem, usual = error, (1, 2)
        else:
            values |= {name: getattr(recipe, name) for name in ("cpus", "memory", "env", "secrets", "image")}
            values["gpus"], usual = str(recipe.gpus or ""), (1, 1) if recipe.gpus else (2, 2)
            if recipe.needs and (recipe.needs.source or is_model):
                values["packages"] = [name for name in recipe.needs.packages if name not in SERVER_PACKAGES]
        if autoscaler:
            least, most = autoscaler["spec"]["minReplicas"], autoscaler["spec"]["maxReplicas"]
            values["replicas"] = least
            if most / least not in usual:
                values["max_replicas"] = most
        return _without_defaults(values)
