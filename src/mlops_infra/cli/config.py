"""`config show|pull|schema`."""

from __future__ import annotations

import typer

from mlops_infra.cli.options import options_of

__all__ = ["app"]

app = typer.Typer(help="Show cluster.yaml or its JSON Schema; fetch the applied one.", no_args_is_help=True)


@app.command()
def show(ctx: typer.Context) -> None:
    """Print cluster.yaml with all defaults, secrets masked.

    Keys that stay as they run have the platform's values, once this workstation trusts its hosts.
    With --lab it includes the settings that the lab adds.

    Examples:  mlops-infra config show  |  mlops-infra --lab config show  |  mlops-infra config show --json
    """
    from mlops_infra.app.site.effective_config import effective, effective_yaml
    from mlops_infra.app.site.recorded_values import open_running_site
    from mlops_infra.ui.config import show_json, show_text, show_warnings

    options = options_of(ctx)
    if options.json:
        show_json(effective(open_running_site(options.config, lab=options.lab).cluster))
        return
    text, site = effective_yaml(options.config, options.lab)
    show_warnings(site.warnings)
    show_text(text)


@app.command()
def pull(ctx: typer.Context) -> None:
    """Replace cluster.yaml by the one that was applied last.

    Reads it from the masters, shows who applied it and what differs, and asks. Your `timeouts` stay. The replaced file
    is kept in .mlops-infra/site/.

    Example:  mlops-infra config pull
    """
    from mlops_infra.app.config_pull import pull_config
    from mlops_infra.cli import flow
    from mlops_infra.lab.enter import enter_lab_network

    options = options_of(ctx)
    if options.lab:
        enter_lab_network()
    with flow.connected(options) as (out, context, transport):
        done = pull_config(context, transport, flow.terminal_of(options, {}))
    said = f"is now the one that was applied {done.applied.by}. Yours is kept as {done.kept}"
    out.text(f"{options.config} {said if done.kept else f'is the one that was applied {done.applied.by}.'}")
    kept = str(done.kept) if done.kept else None
    out.answer({"applied_by": done.applied.who or None, "applied_at": done.applied.time or None, "replaced": kept})


@app.command()
def schema() -> None:
    """Print the JSON Schema of cluster.yaml, for editors.

    Example:  mlops-infra config schema > cluster.schema.json
    """
    from mlops_infra.app.site.effective_config import schema_text
    from mlops_infra.ui.config import show_text

    show_text(schema_text())
