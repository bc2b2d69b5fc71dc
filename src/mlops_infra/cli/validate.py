"""`mlops-infra validate`."""

from __future__ import annotations

import typer

from mlops_infra.app.site.effective_config import valid_shape
from mlops_infra.app.user_files.validate import validate_site
from mlops_infra.cli.options import options_of
from mlops_infra.ui.config import show_json, show_valid

__all__ = ["validate"]


def validate(
    ctx: typer.Context,
    *,
    no_secrets: bool = typer.Option(False, "--no-secrets", help="Do not open secrets and private keys."),
) -> None:
    """Check cluster.yaml and its files, and report all mistakes at once.

    Opens the rules, dashboards, secrets and keys that it names, and connects to no host. Each mistake has its file,
    line and column; exit code 5. Warnings (end of life, a secret in clear text) do not change the exit code.

    Examples:  mlops-infra validate  |  mlops-infra validate -c other.yaml --json
    """
    options = options_of(ctx)
    site = validate_site(options.config, lab=options.lab, secrets=not no_secrets)
    if options.json:
        show_json(valid_shape(site))
    else:
        show_valid(site)
