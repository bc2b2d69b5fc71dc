"""Gives a schedule the programs of this release."""

from __future__ import annotations

from dataclasses import replace

from mlops_infra.client.base.failures import explaining
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.credentials import store_credentials, with_credentials_tag
from mlops_infra.client.runs.renewal_plan import plan_job_template
from mlops_infra.client.runs.schedules import find_cron_job, schedule_named, store_programs
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.programs_release import is_schedule_outdated
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.jobs.schedule import cron_job_name, order_in, secret_name
from mlops_infra.pod.jobs.variables import secret_entries, texts_of, with_values_from


@explaining()
def renew_schedule(session: Session, name: str) -> None:
    """Gives its later runs this release's programs and `mlops`. Its id stays, and so its packages and secrets."""
    schedule_named(session, name)
    cron_job = find_cron_job(session, name)
    if not cron_job or not is_schedule_outdated(cron_job):
        return
    order = order_in(cron_job)
    settings = session.settings
    store_programs(session)
    if order.recipe.env:
        order = replace(order, recipe=_move_values_to_secret(session, order.recipe, secret_name(order)))
    artifacts, patch = plan_job_template(cron_job, order, settings)
    for path, content in artifacts.items():
        session.tracking.upload(path, content)
    session.api("PATCH", f"cronjobs/{cron_job_name(name)}", patch)


def _move_values_to_secret(session: Session, recipe: Recipe, name: str) -> Recipe:
    """Moves the values of --env to the Secret, for a CronJob that has them in its order."""
    if (secret := session.api("GET", f"secrets/{name}")) is None:
        raise InfraError(f"The Secret of {recipe.name} is missing", remedy="Create the schedule again.")
    recipe = with_credentials_tag(session, with_values_from(recipe, texts_of(secret)))
    store_credentials(session, recipe)
    session.api("PATCH", f"secrets/{name}", {"stringData": secret_entries(recipe.env)})
    return recipe
