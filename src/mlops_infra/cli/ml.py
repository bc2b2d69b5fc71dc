"""`ml apply|status|dump|dumps|restore|migrate|collect|delete-team-data`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.cli.part_group import group
from mlops_infra.errors import ExitCode, UsageError

__all__ = ["app"]


app = group("ml")


@app.command(epilog="Examples:  mlops-infra ml status  |  mlops-infra ml status --json")
def status(ctx: typer.Context) -> int:
    """Show addresses, health, space, and why Jobs wait.

    Changes nothing. Exit codes: 0 all instances are ready, 2 some are not, 4 no API server responds.
    """
    from mlops_infra.addons.ml.status import read_state
    from mlops_infra.addons.ml.view import state_shape, state_text

    state = flow.show(options_of(ctx), read_state, state_text, state_shape)
    return ExitCode.DONE if state.is_healthy else ExitCode.CHANGES


@app.command(epilog="Example:  mlops-infra ml dump")
def dump(ctx: typer.Context) -> int:
    """Dump the database on all masters now.

    They also do so each night. Exit codes: 0 done, 1 no master has a new dump, 3 some have none.
    """
    from mlops_infra.addons.ml.dump_view import dumps_shape, dumps_text
    from mlops_infra.addons.ml.dumps import make_dumps

    return flow.show(options_of(ctx), make_dumps, dumps_text, dumps_shape).exit_code


@app.command(epilog="Examples:  mlops-infra ml dumps  |  mlops-infra ml dumps --json")
def dumps(ctx: typer.Context) -> int:
    """List the masters' dumps of the database.

    Newest first. Changes nothing. Exit codes: 0 done, 3 a master does not respond or its last dump has failed, 1 the
    same without any dump.
    """
    from mlops_infra.addons.ml.dump_view import dumps_shape, dumps_text
    from mlops_infra.addons.ml.dumps import list_dumps

    return flow.show(options_of(ctx), list_dumps, dumps_text, dumps_shape).exit_code


@app.command(
    epilog="Examples:  mlops-infra ml restore --database last  |  "
    "mlops-infra backup restore-volume mlops-ml/dump && mlops-infra ml restore"
)
def restore(
    ctx: typer.Context,
    database: str | None = typer.Option(
        None, "--database", metavar="DUMP", help="Only the database, from a name in `ml dumps`, a file, or `last`."
    ),
    keys: list[Path] = typer.Option(
        [], "--key", metavar="FILE", help="With --database: a private key; default: the site's own."
    ),
    *,
    allow_result_loss: bool = typer.Option(
        False, "--allow-result-loss", help="With --database: continue although runs have not ended."
    ),
    allow_data_loss: bool = typer.Option(
        False, "--allow-data-loss", help="With --database: continue if the present database cannot be dumped."
    ),
) -> int:
    """Replace the database and all objects by their backup.

    Shows the time of the backup, and asks. After an interruption run it again. Exit codes: as `up`.
    """
    from mlops_infra.addons.ml.dump_view import database_restore_text
    from mlops_infra.addons.ml.restore import MlRestore, RestoreMl
    from mlops_infra.addons.ml.restore_database import DatabaseRestorePlan, RestoreDatabase
    from mlops_infra.addons.ml.view import restore_text
    from mlops_infra.app.change import PlatformChange, change
    from mlops_infra.app.follow_up import Followed
    from mlops_infra.app.platform import open_platform
    from mlops_infra.app.up import UpResult
    from mlops_infra.ui.terminal import as_text, silent
    from mlops_infra.ui.up import up_shape, up_views

    options = options_of(ctx)
    options.refuse_limit("the stores are on several nodes")
    if database is None and (keys or allow_result_loss or allow_data_loss):
        raise UsageError("--key and the options that allow a loss need --database", remedy="Add --database last.")
    kind: PlatformChange[Any, Followed] = RestoreMl()
    if database is not None:
        kind = RestoreDatabase(database, keys, loses_results=allow_result_loss, loses_present=allow_data_loss)
    views = {MlRestore: as_text(restore_text), DatabaseRestorePlan: as_text(database_restore_text), Followed: silent}
    terminal = flow.terminal_of(options, {**up_views(agreed=True, part=((), ())), **views})
    with open_platform(flow.request_of(options), terminal.ask_secret) as platform:
        done = change(platform, terminal, kind, word=platform.cluster.name).converged
    terminal.out.answer(up_shape(UpResult(done)))
    return done.exit_code


@app.command(epilog="Examples:  mlops-infra ml migrate  |  mlops-infra ml migrate --delete-old-data")
def migrate(
    ctx: typer.Context,
    *,
    delete_old_data: bool = typer.Option(False, "--delete-old-data", help="Delete the volumes of the replaced store."),
    abort: bool = typer.Option(False, "--abort", help="Remove the new store of an unfinished migration."),
) -> int:
    """Move objects to Garage, or from one copy to three.

    Copies while the services run. Then S3 is closed, every object is compared, and the new store takes over. The old
    data stays until you delete it. After an interruption run it again. Exit codes: as `up`.
    """
    from mlops_infra.addons.ml.migrate import Abort, DeleteOldData, Migrate, Migration, OldData, OldDataDeleted
    from mlops_infra.addons.ml.view import deleted_text, migration_text, old_data_text
    from mlops_infra.app.change import change
    from mlops_infra.app.follow_up import Followed
    from mlops_infra.app.platform import open_platform
    from mlops_infra.app.up import UpResult
    from mlops_infra.ui.terminal import as_text, silent
    from mlops_infra.ui.up import up_shape, up_views

    options = options_of(ctx)
    options.refuse_limit("the stores are on several nodes")
    if abort and delete_old_data:
        raise UsageError("--abort cannot be combined with --delete-old-data")
    texts = {Migration: as_text(migration_text), OldData: as_text(old_data_text), OldDataDeleted: as_text(deleted_text)}
    terminal = flow.terminal_of(options, {**up_views(agreed=True, part=((), ())), **texts, Followed: silent})
    with open_platform(flow.request_of(options), terminal.ask_secret) as platform:
        if abort or delete_old_data:
            deleted = change(platform, terminal, Abort() if abort else DeleteOldData(), word=platform.cluster.name)
            terminal.out.answer({"deleted": list(deleted.claims)})
            return ExitCode.DONE
        done = change(platform, terminal, Migrate()).converged
    terminal.out.answer(up_shape(UpResult(done)))
    return done.exit_code


@app.command(epilog="Examples:  mlops-infra ml collect  |  mlops-infra ml collect --yes --json")
def collect(ctx: typer.Context) -> int:
    """Free the space of deleted runs and unused code.

    Deletes permanently, in all workspaces: what was deleted in MLflow, the code that no run refers to, and the served
    versions that no endpoint refers to. Code and versions stay for their first day. What a registered model, an
    endpoint or a schedule names is restored instead. Shows the size, and asks.
    Exit codes: 0 done, 1 the files of an experiment could not be read or deleted.
    """
    from mlops_infra.addons.ml.collect import Collect, Collected, Garbage
    from mlops_infra.addons.ml.collect_view import collected_shape, collected_text, garbage_text
    from mlops_infra.ui.terminal import as_text

    options = options_of(ctx)
    options.refuse_limit("the stores are on several nodes")
    terminal = flow.terminal_of(options, {Garbage: as_text(garbage_text), Collected: as_text(collected_text)})
    done = flow.apply(flow.request_of(options), terminal, Collect(), collected_shape)
    return ExitCode.FAILED if done.deleted.problems else ExitCode.DONE


@app.command("delete-team-data", epilog="Example:  mlops-infra ml delete-team-data speech")
def delete_team_data(
    ctx: typer.Context,
    team: str = typer.Argument(..., metavar="TEAM", help="A team that was removed from cluster.yaml."),
) -> int:
    """Delete a former team's namespace, bucket and workspace.

    Shows what is lost, and asks. Its grants are revoked. Its folder on the NAS stays. After an interruption run it
    again.
    """
    from mlops_infra.addons.ml.former_team import DeleteTeamData, TeamData, TeamDataDeleted
    from mlops_infra.addons.ml.view import team_data_text, team_deleted_text
    from mlops_infra.app.change import change
    from mlops_infra.app.platform import open_platform
    from mlops_infra.ui.terminal import as_text

    options = options_of(ctx)
    options.refuse_limit("the data is on several nodes")
    views = {TeamData: as_text(team_data_text), TeamDataDeleted: as_text(team_deleted_text)}
    terminal = flow.terminal_of(options, views)
    with open_platform(flow.request_of(options), terminal.ask_secret) as platform:
        done = change(platform, terminal, DeleteTeamData(team), word=team)
    terminal.out.answer({"team": done.team, "deleted": list(done.parts)})
    return ExitCode.DONE
