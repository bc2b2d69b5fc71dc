"""`ingress apply|ca`."""

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.flow import Part
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part import group

PHASES = frozenset({"ingress", "lb", "client-address", "masters"})
"""HAProxy and the controller must agree on the PROXY protocol, and the masters renew the certificate."""

app = group("Ingress controller", Part(PHASES, ("nodes", "lb")), has_status=False)


@app.command(epilog="Example:  mlops-infra ingress ca > platform-ca.crt")
def ca(ctx: typer.Context) -> None:
    """Print the certificate of the platform's CA, for clients to trust.

    It signs the wildcard certificate for ingress.domain, and cannot sign other names.
    """
    from mlops_infra.app.certificates import ingress_ca

    flow.show(options_of(ctx), ingress_ca, lambda text, _: text.rstrip(), lambda text: {"certificate": text})
