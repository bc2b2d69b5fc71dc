"""`monitoring apply|status|password` and `monitoring alerts test`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part_group import group
from mlops_infra.errors import ExitCode

__all__ = ["app"]


app = group("monitoring")
alerts = typer.Typer(help="Test the delivery of alerts.")
app.add_typer(alerts, name="alerts")


@app.command(epilog="Examples:  mlops-infra monitoring status  |  mlops-infra monitoring status --json")
def status(ctx: typer.Context) -> int:
    """Show components, targets, firing alerts and URLs.

    Changes nothing. Exit codes: 0 healthy, 2 a pod or a target is missing, 4 no API server responds.
    """
    from mlops_infra.addons.monitoring.state import read_state
    from mlops_infra.addons.monitoring.view import state_shape, state_text

    seen = flow.show(options_of(ctx), read_state, state_text, state_shape)
    return ExitCode.DONE if seen.is_well or not seen.installed else ExitCode.CHANGES


@app.command(epilog="Example:  mlops-infra monitoring password")
def password(ctx: typer.Context) -> int:
    """Print the logins of Grafana, and of Prometheus and Alertmanager."""
    from mlops_infra.addons.monitoring.login import LOGIN_PASSWORD
    from mlops_infra.addons.monitoring.state import grafana_password
    from mlops_infra.app.site.generated import existing_secret

    with flow.connected(options_of(ctx)) as (out, context, transport):
        user, secret = context.cluster.monitoring.grafana.user, grafana_password(context, transport)
        login = None
        if context.cluster.has_monitoring_login:
            other = existing_secret(context, transport, LOGIN_PASSWORD).reveal()
            login = {"user": context.cluster.monitoring.login.user, "password": other}
    out.text(f"user      {user}\npassword  {secret.reveal()}")
    if login:
        out.text(f"\nThat is Grafana's. For Prometheus and Alertmanager:\nuser      {login['user']}\npassword  {other}")
    out.answer({"user": user, "password": secret.reveal(), **({"login": login} if login else {})})
    return ExitCode.DONE


@alerts.command(epilog="Examples:  mlops-infra monitoring alerts test  |  mlops-infra monitoring alerts test --json")
def test(ctx: typer.Context) -> int:
    """Send a test alert to every receiver, and wait for delivery.

    As with a real alert, a rule in a temporary ConfigMap fires in Prometheus, and Alertmanager sends it. Takes
    one or two minutes. Exit 2: a receiver did not get it.
    """
    from mlops_infra.addons.monitoring.alert_delivery import run_alert_test
    from mlops_infra.addons.monitoring.view import alert_test_shape, alert_test_text

    with flow.connected(options_of(ctx)) as (out, context, transport):
        done = run_alert_test(context, transport, lambda text: out.aside(f"· {text}"))
    out.text(alert_test_text(done, out.style))
    out.answer(alert_test_shape(done))
    return done.exit_code


@alerts.callback()
def _alerts() -> None:
    """A group stays one, even with a single command."""
