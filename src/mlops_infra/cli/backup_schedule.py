"""`backup schedule`: the masters' own timer."""

from __future__ import annotations

import typer

from mlops_infra.cli.flow import converge
from mlops_infra.cli.options import options_of
from mlops_infra.cli.parts import PARTS
from mlops_infra.errors import UsageError

__all__ = ["schedule"]

_EXAMPLE = """\
Add to cluster.yaml, then run this again:

backup:
  schedule:
    enabled: true
    calendar: "*-*-* 02:00:00"
    delay: 15min"""


def schedule(
    ctx: typer.Context,
    off: bool = typer.Option(False, "--off", help="Remove the timer; set backup.schedule.enabled to false first."),
) -> int:
    """Install the backup timer of cluster.yaml on the masters.

    Settings: backup.schedule. `up` does the same. Every master has the timer; for each backup one live master does the
    work, without this workstation: snapshot, trial restore, encryption, copies to backup.copies, retention. Age and
    size are exported through node-exporter.
    """
    from mlops_infra.app.site.context import open_site

    options = options_of(ctx)
    wanted = open_site(options.config, options.lab).cluster.backup.schedule.enabled
    if not wanted and not off:
        raise UsageError("backup.schedule.enabled is false in cluster.yaml", remedy=_EXAMPLE)
    if wanted and off:
        raise UsageError(
            "backup.schedule.enabled is still true in cluster.yaml", remedy="Set it to false, then run this again."
        )
    return converge(options, part=PARTS["backup"])
