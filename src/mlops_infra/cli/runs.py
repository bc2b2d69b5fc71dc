"""`runs list|show`: earlier runs."""

from __future__ import annotations

import json
from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of

app = typer.Typer(help="List and show earlier runs.")


@app.command("list")
def list_(ctx: typer.Context) -> None:
    """List the stored runs, newest first."""
    from mlops_infra.app.json_shapes import run_shape
    from mlops_infra.app.site.runs import list_runs
    from mlops_infra.model.site import Site
    from mlops_infra.ui.report import runs_text

    options = options_of(ctx)
    out = flow.output_of(options)
    runs = list_runs(Site(options.config, lab=options.lab).runs)
    out.text(runs_text(runs, out.style))
    out.answer({"runs": [run_shape(run) for run in runs]})


@app.command()
def show(
    ctx: typer.Context,
    run: str = typer.Argument("last", help="An id, the start of one, or `last`."),
    html: Path | None = typer.Option(None, "--html", metavar="FILE", help="Write the timeline as an HTML page."),
) -> None:
    """Show what a run did, as a timeline. With -v also its journal.

    Examples:  mlops-infra runs show  |  mlops-infra runs show --html run.html
    """
    from mlops_infra.app.json_shapes import run_shape
    from mlops_infra.app.site.runs import read_run
    from mlops_infra.app.site.timeline import spans_of
    from mlops_infra.model.site import Site
    from mlops_infra.ui.timeline import timeline_page, timeline_text

    options = options_of(ctx)
    out = flow.output_of(options)
    found = read_run(Site(options.config, lab=options.lab).runs, run)
    spans = spans_of(found)
    if html is not None:
        html.write_text(timeline_page(found, spans), "utf-8")
        out.aside(f"written: {html}")
    out.text(f"{found.id}  {found.outcome}\n{found.directory}\n\n{timeline_text(spans, out.style)}")
    for record in found.records if options.verbose else ():
        fields = {k: v for k, v in record.items() if k not in ("at", "what")}
        out.text(f"  {record.get('what', '')}  {json.dumps(fields)}")
    out.answer({"run": run_shape(found, records=True)})
