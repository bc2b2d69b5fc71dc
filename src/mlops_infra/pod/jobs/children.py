"""The runs that another run or a schedule starts: their ids, their records in MLflow, their start and their end."""

from __future__ import annotations

import hashlib
import json
import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

from mlops_infra.common.image_name import is_pinned
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.tracking import PROOF_TAG, Tracking, artifact_path, tags_of
from mlops_infra.pod.common.web import RequestError, ignoring
from mlops_infra.pod.contract.jobs import ID, PARENT, PARENT_TAG, SCHEDULE_TAG, exit_code_of
from mlops_infra.pod.contract.names import (
    ABOUT,
    CONDA_LOCK,
    LAUNCH_ACCOUNT,
    PYTHON_LOCK,
    RUN_ACCOUNT,
    SETTINGS_FILE,
    SITE_FOLDER,
)
from mlops_infra.pod.contract.order import Gpus, Identity, Order
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.run_login import TICKET_VARIABLE, add_ticket
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.contract.stored_inputs import title_of_source
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.gpu_memory import with_memory
from mlops_infra.pod.jobs.images import NodeLookup
from mlops_infra.pod.jobs.variables import secret_entries, stored_text

_SHOWN = ("gpus", "gpu_type", "cpus", "memory", "nodes", "image", "code", "kind", "name")


def derived_id(*causes: object) -> str:
    """Returns the id of a run that is the same whenever its causes are, so that nothing starts it twice."""
    digest = hashlib.sha256(repr(causes).encode()).hexdigest()
    # It begins with a letter, so that nothing reads it as a number.
    return "abcdef"[int(digest[-8:], 16) % 6] + digest[:7]


def without_origin(tags: Mapping[str, str]) -> dict[str, str]:
    """Returns the tags of a recipe without those that say what has started its run."""
    return {key: value for key, value in tags.items() if key not in (PARENT_TAG, SCHEDULE_TAG, "mlflow.parentRunId")}


def record(tracking: Tracking, recipe: Recipe, identity: Identity, title: str = "") -> Identity:
    """Creates a run in the experiment of `identity`, and returns that with its place."""
    sizes = {name: getattr(recipe, name) for name in _SHOWN}
    sizes["data"] = " ".join(f"{title_of_source(url)}:{folder}" for folder, url in recipe.data.items())
    tags = {"mlops.id": identity.id, "mlflow.user": identity.person, **recipe.tags}
    tags |= {f"mlops.{name}": str(value) for name, value in sizes.items() if value}
    tags[PROOF_TAG] = os.urandom(16).hex()
    created = tracking.post(
        "runs/create",
        experiment_id=identity.experiment_id,
        run_name=title or recipe.name or f"{recipe.kind}-{identity.id}",
        start_time=int(time.time() * 1000),
        tags=[{"key": key, "value": value[:5000]} for key, value in tags.items()],
    )
    return _at(identity, created["run"])


def _at(identity: Identity, run: Json) -> Identity:
    artifacts = artifact_path(run["info"]["artifact_uri"])
    return replace(identity, run=run["info"]["run_id"], artifacts=artifacts, proof=tags_of(run).get(PROOF_TAG, ""))


def recorded(tracking: Tracking, experiment_id: str, id_: str) -> Json | None:
    """Returns a run of `mlops` as MLflow has it, also if somebody has deleted it there."""
    condition = f"tags.`mlops.id` = '{id_}' and tags.`mlops.kind` like '%'"
    asked = {"experiment_ids": [experiment_id], "filter": condition, "run_view_type": "ALL", "max_results": 1}
    return next(iter(tracking.post("runs/search", **asked).get("runs", ())), None)


def locks_of(tracking: Tracking, artifacts: str) -> dict[str, bytes]:
    """Returns the files with the exact versions of a run's packages, by name."""
    stored = tracking.entries(artifacts).keys() & {PYTHON_LOCK, CONDA_LOCK}
    return {name: tracking.download(f"{artifacts}/{name}") for name in stored}


def stop_jobs(api: Callable[..., Any], tracking: Tracking, jobs: Sequence[Json]) -> list[Json]:
    """Stops the runs of these Jobs, and all that they have started. Returns the Jobs that had not ended."""
    stopped = [job for job in jobs if exit_code_of(job) is None]
    for job in stopped:
        api("DELETE", f"jobs/{job['metadata']['name']}", propagationPolicy="Background")
        with suppress(RequestError):
            tracking.end(json.loads(job["metadata"]["annotations"][ABOUT])["run"], "KILLED")
    for job in jobs:
        if job["spec"]["template"]["spec"]["serviceAccountName"] == LAUNCH_ACCOUNT:
            stopped += stop_children(api, tracking, job["metadata"]["labels"][ID])
    return stopped


def stop_children(api: Callable[..., Any], tracking: Tracking, id_: str) -> list[Json]:
    """They have no owner in Kubernetes: Kueue would not queue them, and they would go with their parent's Job."""
    return stop_jobs(api, tracking, api("GET", "jobs", labelSelector=f"{PARENT}={id_}")["items"])


def create(api: Api, resource: Json) -> Json:
    """Creates an object unless it exists, and returns it."""
    kind = objects.plural(resource["kind"])
    with ignoring(409):
        return dict(api("POST", kind, resource))
    return dict(api("GET", f"{kind}/{resource['metadata']['name']}"))


def hand_over(api: Api, secret: str, owner: Json) -> None:
    """Has a Secret go with another object."""
    reference = {key: owner[key] for key in ("apiVersion", "kind")}
    reference |= {key: owner["metadata"][key] for key in ("name", "uid")}
    api("PATCH", f"secrets/{secret}", {"metadata": {"ownerReferences": [reference]}})


def site_settings() -> Settings:
    """Returns the platform's settings as this pod has them."""
    return Settings.from_json(Path(SITE_FOLDER, SETTINGS_FILE).read_text("utf-8"))


class Launcher:
    """Starts ordinary runs with the code and the packages of a sweep or a schedule. Raises RequestError."""

    def __init__(self, order: Order, api: Api, tracking: Tracking) -> None:
        self._order, self._api, self._tracking = order, api, tracking

    @cached_property
    def _locks(self) -> dict[str, bytes]:
        locks = locks_of(self._tracking, self._order.identity.artifacts)
        if self._order.recipe.needs and not locks:
            raise RequestError("", 404, f"the versions of its packages were deleted with {self._order.identity.id}")
        return locks

    def newest_image(self, id_: str, seconds: int) -> str:
        """Returns the image that the tag names now, or that an interrupted start of this run has chosen.

        Raises RunError, also if no node has pulled it within these seconds.
        """
        recipe = self._order.recipe
        if not recipe.image or is_pinned(recipe.image):
            return recipe.image
        if earlier := recorded(self._tracking, self._order.identity.experiment_id, id_):
            return tags_of(earlier).get("mlops.image", recipe.image)
        lookup = NodeLookup(
            api=self._api,
            nodes=self._nodes(),
            account=RUN_ACCOUNT,
            gpus=self._order.placement if recipe.gpus else None,
            domain=site_settings().domain,
            say=say,
            seconds=seconds,
        )
        return lookup.pin(recipe.image)

    def _nodes(self) -> list[Json]:
        return list(self._api("GET", "nodes", namespace="")["items"])

    def _placement(self, recipe: Recipe) -> Gpus:
        """The nodes may have changed since the submission."""
        published = self._api("GET", "configmaps/mlops-queue", namespace="kueue-system")
        board = json.loads(published["data"]["json"]) if published else {}
        return with_memory(self._order.placement, recipe, self._nodes(), board)

    def start(
        self, id_: str, recipe: Recipe, secret: Mapping[str, str], title: str = "", *, is_new: bool = False
    ) -> None:
        """Starts a run, unless it has ended. This can be repeated. `secret` is the data of its Secret.

        `is_new` says that MLflow has no record of it, which spares a search among all runs of the experiment.
        """
        tracking, parent, settings = self._tracking, self._order.identity, site_settings()
        identity, locks = Identity(id_, parent.person, experiment_id=parent.experiment_id), self._locks
        earlier = None if is_new else recorded(tracking, parent.experiment_id, id_)
        if earlier and earlier["info"]["status"] != "RUNNING":
            return
        identity = _at(identity, earlier) if earlier else record(tracking, recipe, identity, title)
        for name, content in {"mlops.json": stored_text(recipe), **locks}.items():
            tracking.upload(f"{identity.artifacts}/{name}", content)
        order = replace(self._order, recipe=recipe, identity=identity, cache_size=settings.cache_size)
        if recipe.gpus:
            order = replace(order, placement=self._placement(recipe))
        create(
            self._api,
            objects.manifest("Secret", order.job_name, data=dict(secret), stringData=secret_entries(recipe.env)),
        )
        job = objects.job(order, settings)
        add_ticket(job, os.environ.get(TICKET_VARIABLE, ""))
        hand_over(self._api, order.job_name, create(self._api, job))
