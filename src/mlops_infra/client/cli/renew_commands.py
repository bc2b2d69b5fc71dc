"""`mlops renew`."""

from __future__ import annotations

import typer

from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen
from mlops_infra.errors import InfraError, UsageError

app = typer.Typer()


@app.command()
def renew(
    names: list[str] | None = typer.Argument(
        None, metavar="[NAME]...", help="Schedules and endpoints. Default: all that run older programs."
    ),
    replace: bool = typer.Option(False, "--replace", help="Stop the old replicas first. The endpoint pauses."),
    yes: bool = typer.Option(False, "--yes", "-y", help="Do not ask before renewing all."),
    as_json: bool = shared.JSON,
) -> int:
    """Upgrade schedules and endpoints to this version of `mlops`.

    They keep their code, packages, secrets and keys. It needs no project.

    Example:  mlops renew nightly wine
    """
    if replace and not names:
        raise UsageError("--replace needs the names of the endpoints that may pause")
    from mlops_infra.client.base.session import UPGRADE_PLATFORM
    from mlops_infra.client.runs.schedule_renewal import renew_schedule
    from mlops_infra.client.runs.schedules import list_schedules
    from mlops_infra.client.serving.endpoints import list_endpoints
    from mlops_infra.client.serving.renewal import renew_endpoint
    from mlops_infra.client.team.webhooks import renew_notifier

    screen = Screen(as_json=as_json)
    session = shared.client(screen).session
    schedules = {schedule.name: schedule.is_outdated for schedule in list_schedules(session)}
    # Schedules come first, because an old one would release its endpoint with the old programs again.
    is_outdated = schedules | {endpoint.name: endpoint.is_outdated for endpoint in list_endpoints(session)}
    states = dict.fromkeys(names or (), "current")
    if unknown := sorted(states.keys() - is_outdated.keys()):
        raise InfraError(f"There is no schedule or endpoint {unknown[0]}", remedy="`mlops ps` lists them.")
    chosen = [name for name in is_outdated if is_outdated[name] and (not names or name in names)]
    if chosen and not names and not yes:
        listed = ", ".join(chosen)
        screen.confirm(
            f"Renew {listed}?", UsageError(f"This renews {listed}", remedy="Add --yes, or give their names.")
        )
    if not names:
        renew_notifier(session)
    exit_code = 0
    for name in chosen:
        if name in schedules and session.settings.is_outdated:
            # Its next run would fail, or lose files. An endpoint whose new replicas fail gets its programs back.
            screen.say(f"{name} keeps its programs while the platform is older than your `mlops`. {UPGRADE_PLATFORM}")
            states[name] = "postponed"
            continue
        try:
            if name in schedules:
                renew_schedule(session, name)
            else:
                renew_endpoint(session, name, screen.say, replaces=replace)
            states[name] = "renewed"
        except InfraError as error:
            exit_code = screen.warn(error)
            states[name] = "failed"
    lines = [f"{name}: {state}" for name, state in states.items()]
    screen.answer(states, "\n".join(lines) or "No schedule or endpoint runs the programs of an older release.")
    return exit_code
