"""`ingress apply|ca`."""

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part_group import group

app = group("ingress")


@app.command(epilog="Example:  mlops-infra ingress ca > platform-ca.crt")
def ca(ctx: typer.Context) -> None:
    """Print the certificate of the platform's CA, for clients to trust.

    It signs the wildcard certificate for ingress.domain, and cannot sign other names.
    """
    from mlops_infra.addons.ingress.authority import ingress_ca

    flow.show(options_of(ctx), ingress_ca, lambda text, _: text.rstrip(), lambda text: {"certificate": text})
