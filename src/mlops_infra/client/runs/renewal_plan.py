"""The renewal of a schedule as data. `mlops-infra up` has no grant, and applies all of it from a master."""

from __future__ import annotations

from dataclasses import dataclass, replace

from mlops_infra.client.runs.credentials import credentials_of
from mlops_infra.client.runs.inside import ClientArchive
from mlops_infra.client.runs.resuming import without_default_limit
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import unchanged_since
from mlops_infra.pod.contract.credentials import UNSORTED_TAG
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.contract.programs_release import has_older_programs
from mlops_infra.pod.contract.secret_files import CREDENTIALS_TAG
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.schedule import job_template, order_in, secret_name
from mlops_infra.pod.jobs.variables import secret_entries


@dataclass(frozen=True)
class RenewalPlan:
    """What a schedule needs for this release's programs. The CronJob's `patch` comes last."""

    programs: Json
    """The ConfigMap, which the namespace may have already."""
    artifacts: dict[str, bytes]
    """Files for MLflow, by their paths in the namespace's workspace."""
    secrets: list[Json]
    """Secrets that get these entries besides those that they have."""
    patch: list[Json]


def plan_renewal(cron_job: Json, settings: Settings) -> RenewalPlan | None:
    """Plans for a schedule of 0.5 or earlier, whose order has the values of --env. Returns None for a damaged one."""
    try:
        order = order_in(cron_job)
    except (ValueError, LookupError, TypeError):
        return None
    recipe = order.recipe
    # A member can edit the order, and the administrator's login would write to any path.
    if not (recipe.timetable and str(order.identity.experiment_id).isdecimal()):
        return None
    entries = {}
    if recipe.env:
        entries[secret_name(order)] = secret_entries(recipe.env)
    if credentials := credentials_of(recipe):
        # `--again` of its runs takes them from there, as long as the schedule exists.
        name = f"credentials-{order.identity.id}"
        entries[name] = credentials
        recipe = replace(recipe, tags=recipe.tags | {CREDENTIALS_TAG: " ".join([name, *credentials])})
    artifacts, patch = plan_job_template(cron_job, replace(order, recipe=recipe), settings)
    secrets = [_secret_of(cron_job, name, values) for name, values in entries.items()]
    return RenewalPlan(objects.programs(), artifacts, secrets, patch)


def plan_job_template(cron_job: Json, order: Order, settings: Settings) -> tuple[dict[str, bytes], list[Json]]:
    """Returns the files that MLflow must have first, and the patch that gives the CronJob this release's programs."""
    recipe = without_default_limit(order.recipe)
    if recipe.secrets and has_older_programs(cron_job["spec"]["jobTemplate"]["spec"]["template"], "0.7.0"):
        recipe = replace(recipe, tags=recipe.tags | {UNSORTED_TAG: "true"})
    artifacts = {}
    if recipe.client:
        archive = ClientArchive.of_this_release()
        client = archive.description(order.identity.experiment_id, recipe.client.mlflow_url)
        artifacts[client.path] = archive.content
        recipe = replace(recipe, client=client)
    template = job_template(replace(order, recipe=recipe), settings)
    return artifacts, [unchanged_since(cron_job), {"op": "replace", "path": "/spec/jobTemplate", "value": template}]


def _secret_of(cron_job: Json, name: str, values: dict[str, str]) -> Json:
    secret = objects.manifest("Secret", name, stringData=values)
    owner = {key: cron_job["metadata"][key] for key in ("name", "uid")}
    secret["metadata"] = {"name": name, "ownerReferences": [{"apiVersion": "batch/v1", "kind": "CronJob", **owner}]}
    return secret
