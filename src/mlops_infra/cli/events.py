"""`events`: the events of the cluster."""

from __future__ import annotations

from datetime import UTC, datetime

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra events  |  mlops-infra events --warnings --watch")
def events(
    ctx: typer.Context,
    watch: bool = typer.Option(False, "-w", "--watch", help="Follow until Ctrl-C; newest last."),
    warnings: bool = typer.Option(False, "--warnings", help="Only warnings."),
    interval: float = typer.Option(3.0, "--interval", min=0.5, help="Seconds between two queries of --watch."),
) -> None:
    """Show events of all namespaces, newest first.

    Events with the same cause are one line. With --limit only events that name these hosts.
    """
    from mlops_infra.app.platform import Request, open_platform
    from mlops_infra.app.report import events as use
    from mlops_infra.ui.stream import events_text

    options = options_of(ctx)
    out = flow.output_of(options)
    with open_platform(Request(options.config, options.lab), out.ask_secret) as platform:
        if watch:
            for fresh in use.watch(platform, interval, out.aside, warnings=warnings, about=options.limit):
                out.text(events_text(fresh, None, out.style))
                out.answer(use.events_shape(fresh))
        found = use.fold(use.events_of(platform), warnings=warnings, about=options.limit)
        out.text(events_text(found, datetime.now(UTC), out.style))
        out.answer(use.events_shape(found))
