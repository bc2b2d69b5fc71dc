"""`ml apply|status|restore`."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.flow import Part
from mlops_infra.cli.ingress import PHASES as INGRESS
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part import group
from mlops_infra.errors import ExitCode, UsageError

__all__ = ["app"]

PART = Part(frozenset({"ml", "ml-hosts", "queue", "access", "storage", "monitoring", "volumes", *INGRESS}))

app = group("Machine learning: MLflow, registry, object store, queue", PART, has_status=False)


@app.command(epilog="Examples:  mlops-infra ml status  |  mlops-infra ml status --json")
def status(ctx: typer.Context) -> int:
    """Show addresses, health and space, and which Jobs wait for what.

    Changes nothing. Exit codes: 0 all instances are ready, 2 some are not, 4 no API server responds.
    """
    from mlops_infra.app.ml.status import read_state
    from mlops_infra.ui.ml import state_shape, state_text

    state = flow.show(options_of(ctx), read_state, state_text, state_shape)
    return ExitCode.DONE if state.is_healthy else ExitCode.CHANGES


@app.command(epilog="Example:  mlops-infra backup restore-volume mlops-ml/dump && mlops-infra ml restore")
def restore(ctx: typer.Context) -> int:
    """Replace the database and all objects by their last backup.

    Shows the time of the backup, and asks. After an interruption run it again. Exit codes: as `up`.
    """
    from mlops_infra.app.change import change
    from mlops_infra.app.ml.restore import MlRestore, RestoreMl
    from mlops_infra.app.platform import open_platform
    from mlops_infra.app.up import UpResult
    from mlops_infra.ui.ml import restore_text
    from mlops_infra.ui.terminal import as_text
    from mlops_infra.ui.up import up_shape, up_views

    options = options_of(ctx)
    if options.limit:
        raise UsageError("--limit is not possible: the stores are on several nodes")
    terminal = flow.terminal_of(options, {**up_views(agreed=True, part=((), ())), MlRestore: as_text(restore_text)})
    with open_platform(flow.request_of(options), terminal.ask_secret) as platform:
        done = change(platform, terminal, RestoreMl(), word=platform.cluster.name)
    terminal.out.answer(up_shape(UpResult(done)))
    return done.exit_code
