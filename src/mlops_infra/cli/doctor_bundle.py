"""`doctor bundle`: a support bundle."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of

__all__ = ["bundle"]


def bundle(
    ctx: typer.Context,
    out_file: Path | None = typer.Option(
        None, "--out", metavar="FILE", help="The archive. Default: here, named by its time."
    ),
    since: str = typer.Option("2h", "--since", metavar="SPAN", help="How far back logs go (30m, 2h, 1d)."),
    seconds: float = typer.Option(60.0, "--time", min=5.0, max=1800.0, help="Time limit in seconds."),
    size: int = typer.Option(50, "--size", min=1, max=2000, help="Size limit in MiB, before compression."),
) -> int:
    """Collect logs and state in one archive, without secrets.

    For support requests. Limited in time and size; works with the API down and hosts lost. Start with its
    index.html. Removed: keys, tokens, passwords, contents of Secrets. Logs of your own pods are not collected. Exit 3:
    some hosts did not respond, and the archive names them; 4: none did.

    Example:  mlops-infra doctor bundle --since 1d
    """
    from mlops_infra.app.doctor.support_bundle import Bounds, create_bundle
    from mlops_infra.app.logs.from_hosts import parse_since
    from mlops_infra.ui.doctor_bundle import bundle_pages, bundle_shape, bundle_text

    options = options_of(ctx)
    minutes = max(1, int(parse_since(since).total_seconds() // 60))
    terminal = flow.terminal_of(options, {})
    done = create_bundle(
        flow.request_of(options), terminal, Bounds(seconds, size << 20, minutes), bundle_pages, out_file
    )
    terminal.out.text(bundle_text(done))
    for who, reason in done.collected.missing.items():
        terminal.out.aside(f"not in it: {who}: {reason}")
    terminal.out.answer(bundle_shape(done))
    return done.exit_code
