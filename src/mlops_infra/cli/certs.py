"""`certs status|renew`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of

__all__ = ["app"]

app = typer.Typer(help="Certificates: check expiry dates, renew.")


@app.command(epilog="Examples:  mlops-infra certs status  |  mlops-infra certs status --json")
def status(ctx: typer.Context) -> int:
    """Show all certificates, sorted by expiry.

    Those of control plane, kubelets, CAs and ingress.domain, and the kubeconfigs of the administrator. Changes nothing;
    only ingress.domain needs the API. Exit codes: 0 shown, 3 some hosts did not respond, 4 none did.
    """
    from mlops_infra.app.certificates import read_certificates
    from mlops_infra.ui.certificates import state_shape, state_text

    return flow.show(options_of(ctx), read_certificates, state_text, state_shape).exit_code


@app.command(epilog="Examples:  mlops-infra certs renew  |  mlops-infra certs renew --all --yes")
def renew(
    ctx: typer.Context,
    everything: bool = typer.Option(False, "--all", help="Also renew certificates that do not expire soon."),
) -> int:
    """Renew the masters' certificates that expire within 60 days.

    A timer on each master does the same every week. etcd keeps running; API servers, controller managers and
    schedulers restart, one master at a time. Also renews the administrator's kubeconfigs, on the masters and here,
    and the certificates of kubelets that have expired. Works without the API, even when all have expired. CAs are
    not renewed.
    """
    from mlops_infra.app.certificates import Renew
    from mlops_infra.ui.certificates import renew_views, renewed_shape

    options = options_of(ctx)
    terminal = flow.terminal_of(options, renew_views())
    return flow.apply(flow.request_of(options), terminal, Renew(everything), renewed_shape).exit_code
