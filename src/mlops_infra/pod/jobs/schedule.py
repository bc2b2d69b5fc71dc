"""The CronJob of a schedule. Each of its Jobs runs `starter`, which starts an ordinary run and waits for it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.contract.jobs import SCHEDULE, STARTS, exit_code_of
from mlops_infra.pod.contract.names import LAUNCH_ACCOUNT, ORDER, SCHEDULE_LOGIN
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.contract.team_values import names_of_team
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.children import create, derived_id, hand_over, site_settings
from mlops_infra.pod.jobs.variables import secret_entries

BY_HAND = "cronjob.kubernetes.io/instantiate"
"""The annotation of a Job that somebody has started outside the timetable, as kubectl writes it."""
HAS_STARTED = "mlops/has-started"
"""The annotation of a starter's Job whose run has had a Job."""
_SPARE_SECONDS = 600
"""By so much a starter may outlast the deadline, at which it stops its run."""


def cron_job_name(name: str) -> str:
    return f"scheduled-{name}"


def secret_name(order: Order) -> str:
    """Returns the name of the Secret with the values of --secret and --env. Each version of a schedule has its own."""
    return f"scheduled-{order.identity.id}"


def order_in(cron_job: Json) -> Order:
    """Raises NewerFormatError."""
    return Order.from_json(cron_job["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["annotations"][ORDER])


def run_id_of(starter: Json) -> str:
    """Returns the id of the run that the Job of a starter has started, or will start."""
    return derived_id(starter["metadata"]["uid"])


def age_order(job: Json) -> tuple[str, str]:
    return job["metadata"]["creationTimestamp"], job["metadata"]["name"]


def drop_waiting_starters(api: Callable[..., Any], name: str) -> None:
    """Deletes those that have no run yet. One that the queue has given up would block all later times."""
    for job in api("GET", "jobs", labelSelector=f"{STARTS}={name}")["items"]:
        if exit_code_of(job) is None and HAS_STARTED not in job["metadata"].get("annotations", {}):
            api("DELETE", f"jobs/{job['metadata']['name']}", propagationPolicy="Background")


def job_template(order: Order, settings: Settings) -> Json:
    """Returns the template of a schedule's starters."""
    recipe, timetable = order.recipe, order.recipe.timetable
    assert timetable
    fields = {"NAMESPACE": "metadata.namespace", "JOB": "metadata.labels['batch.kubernetes.io/job-name']"}
    command, labels = objects.own_program("starter"), {STARTS: recipe.name}
    starter = objects.container("starter", settings.image, command, settings.variables, SCHEDULE_LOGIN, **fields)
    starter["resources"] = {"requests": {"cpu": "10m", "memory": "32Mi"}}
    template = objects.pod(labels, [starter], has_gpus=False)
    objects.add_order(template, order)
    template["spec"] |= {"restartPolicy": "Never", "serviceAccountName": LAUNCH_ACCOUNT}
    limits = {"backoffLimit": objects.RETRIES, "activeDeadlineSeconds": timetable.deadline + _SPARE_SECONDS}
    return {"metadata": {"labels": labels}, "spec": {**limits, "template": template}}


def cron_job(order: Order, settings: Settings) -> Json:
    recipe = order.recipe
    timetable = recipe.timetable
    assert timetable
    spec = {
        "schedule": timetable.cron,
        "timeZone": timetable.time_zone,
        "concurrencyPolicy": "Forbid",
        "successfulJobsHistoryLimit": 1,
        "failedJobsHistoryLimit": 1,
        "jobTemplate": job_template(order, settings),
    }
    return objects.manifest("CronJob", cron_job_name(recipe.name), {SCHEDULE: recipe.name}, spec=spec)


def set_up_schedule(order: Order, api: Api) -> None:
    """Creates the schedule, or changes the one with its name, which stays paused if it is. This can be repeated."""
    wanted, own = cron_job(order, site_settings()), api("GET", f"secrets/{order.job_name}")
    names = {*order.recipe.secrets, *secret_entries(order.recipe.env)} - {*names_of_team(order.recipe.tags)}
    values = {name: own["data"][name] for name in names}
    create(api, objects.manifest("Secret", secret_name(order), {SCHEDULE: order.recipe.name}, data=values))
    present = create(api, wanted)
    hand_over(api, secret_name(order), present)
    steps = [{"op": "add", "path": f"/spec/{key}", "value": value} for key, value in wanted["spec"].items()]
    api("PATCH", f"cronjobs/{wanted['metadata']['name']}", steps)
    others = {
        "labelSelector": f"{SCHEDULE}={order.recipe.name}",
        "fieldSelector": f"metadata.name!={secret_name(order)}",
    }
    drop_waiting_starters(api, order.recipe.name)
    api("DELETE", "secrets", **others)
