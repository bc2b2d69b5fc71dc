"""`backup resources` and `backup put-back`: Kubernetes objects as files, and back."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.errors import ExitCode, UsageError

__all__ = ["put_back", "resources"]


def resources(
    ctx: typer.Context,
    tree: Path | None = typer.Option(
        None, "--tree", metavar="DIR", help="Also write plain files to DIR, without Secrets."
    ),
) -> int:
    """Save all Kubernetes objects as files, encrypted.

    One file per object, without the fields that the server adds (status, uids, times). Objects made by controllers
    (ReplicaSets, their pods, endpoints) are kept apart. With --tree the files are also written to DIR, without Secrets,
    for `kubectl apply -R -f DIR/objects`. Exit 3: some kinds could not be listed.

    Examples:  mlops-infra backup resources  |  mlops-infra backup resources --tree objects-of-today
    """
    from mlops_infra.app.backup.resources import save
    from mlops_infra.ui.backup_resources import saved_shape, saved_text

    with flow.connected(options_of(ctx)) as (out, context, transport):
        done = save(context, transport, tree=tree)
    out.text(saved_text(done, out.style))
    out.answer(saved_shape(done))
    return ExitCode.PARTLY if done.failed else ExitCode.DONE


def put_back(
    ctx: typer.Context,
    *,
    file: str = typer.Argument("last", help="A file of `backup resources`, or `last`."),
    namespaces: list[str] = typer.Option([], "-n", "--namespace", metavar="NS", help="All objects of this namespace."),
    objects: list[str] = typer.Option(
        [], "--object", metavar="NS/KIND/NAME", help="One object; KIND/NAME if it has no namespace."
    ),
    everything: bool = typer.Option(False, "--all", help="All saved objects."),
    keys: list[Path] = typer.Option([], "--key", metavar="FILE", help="A private age key. Default: the site's."),
    any_cluster: bool = typer.Option(False, "--any-cluster", help="Accept a file of another cluster."),
) -> int:
    """Restore saved objects: one, a namespace, or all.

    Shows the differences first, and asks. Missing objects are created, changed ones replaced; newer objects stay.
    Exit 2: something still differs.

    Examples:  mlops-infra backup put-back -n shop  |  mlops-infra backup put-back --object shop/ConfigMap/prices
    """
    from mlops_infra.app.backup.resources import Selection
    from mlops_infra.app.restore.put_back import ObjectChanges, PutBack, PutBackResult
    from mlops_infra.ui.backup_resources import changes_text, put_back_shape, put_back_text
    from mlops_infra.ui.terminal import as_text

    if everything == bool(namespaces or objects):
        raise UsageError("no object chosen", remedy="--namespace NS, --object NS/KIND/NAME, or --all")
    options = options_of(ctx)
    shown = partial(changes_text, all_lines=options.verbose > 0)
    terminal = flow.terminal_of(options, {ObjectChanges: as_text(shown), PutBackResult: as_text(put_back_text)})
    kind = PutBack(file, Selection(frozenset(namespaces), frozenset(objects)), keys, any_cluster)
    return flow.apply(flow.request_of(options), terminal, kind, put_back_shape).exit_code
