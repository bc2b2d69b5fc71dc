"""`status`: what is there now, on one screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.main import COMMANDS, load
from mlops_infra.cli.options import options_of
from mlops_infra.cli.parts import PARTS, part_named
from mlops_infra.errors import ExitCode, UsageError

if TYPE_CHECKING:
    from mlops_infra.app.report.overview import Overview

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra status  |  mlops-infra status --watch  |  mlops-infra status gpu")
def status(
    ctx: typer.Context,
    part: str = typer.Argument("", metavar="PART", help=f"Show only this part: {', '.join(PARTS)}."),
    watch: bool = typer.Option(False, "-w", "--watch", help="Refresh until Ctrl-C."),
    interval: float = typer.Option(5.0, "--interval", min=1.0, help="Seconds between two refreshes of --watch."),
) -> int:
    """Show nodes, versions, load balancer, etcd, add-ons, findings.

    Also addresses of Services, the certificate that expires first, and the last backup. Changes nothing.

    Exit codes: 0, even with findings (`doctor` reports those by its exit code); 3 some hosts did not respond, 4 none
    did. A part whose group has a `status`, such as `ml status`, has the output and the exit codes of that command.
    """
    from mlops_infra.app.platform import open_platform
    from mlops_infra.app.report.overview import overview_of, overview_shape
    from mlops_infra.ui.status_screen import screen_text, watched_text

    options = options_of(ctx)
    if watch and options.json:
        raise UsageError("--watch cannot be combined with --json", remedy="Leave one of them out.")
    if part and watch:
        raise UsageError("--watch shows the whole platform", remedy=f"For one part: watch mlops-infra status {part}")
    if part:
        return _of_part(ctx, part)
    out = flow.output_of(options)

    def observe() -> Overview:
        with open_platform(flow.request_of(options), out.ask_secret) as platform:
            return overview_of(platform)

    if watch:
        from mlops_infra.ui.watch import watch as redraw

        redraw(out, lambda: watched_text(observe(), out.style, interval), interval)
    overview = observe()
    out.text(screen_text(overview, out.style))
    out.answer(overview_shape(overview))
    return _exit_code(overview.diagnosis.exit_code)


def _of_part(ctx: typer.Context, name: str) -> int:
    from mlops_infra.app.report.part_status import part_shape, part_status
    from mlops_infra.ui.status_screen import part_text

    part = part_named(name)
    phases, group = part.phases, part.status_of or name
    if group in COMMANDS and (own := load(COMMANDS[group]).commands.get("status")):
        return int(ctx.invoke(own.callback))
    if options_of(ctx).limit:
        raise UsageError(f"the status of {name} cannot be limited to hosts", remedy="Leave `--limit` out.")
    found = flow.show(options_of(ctx), lambda platform: part_status(platform, name, phases), part_text, part_shape)
    return _exit_code(found.overview.diagnosis.exit_code)


def _exit_code(code: ExitCode) -> ExitCode:
    return code if code in (ExitCode.PARTLY, ExitCode.UNREACHABLE) else ExitCode.DONE
