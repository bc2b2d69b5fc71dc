"""`backup copy|copies|fetch|prune`: bundles at other places."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import KEYS, options_of
from mlops_infra.errors import ExitCode, InfraError

__all__ = ["copies", "copy", "fetch", "prune"]


def copy(ctx: typer.Context, bundle: str = typer.Argument("last", help="A path, a file name, or `last`.")) -> int:
    """Copy a bundle to all destinations in backup.copies.

    `backup etcd` does so by itself. Files that are already there are kept. Exit 3: a copy failed.
    """
    from mlops_infra.app.backup.copies import copy_bundle
    from mlops_infra.ui.backup_copies import copy_results_shape, copy_results_text

    with flow.connected(options_of(ctx)) as (out, context, transport):
        done = copy_bundle(context, transport, bundle)
    out.text(f"{done.bundle}\n{copy_results_text(done.copies, out.style)}")
    out.answer({"bundle": str(done.bundle), "copies": copy_results_shape(done.copies)})
    return done.exit_code


def copies(ctx: typer.Context) -> int:
    """List the bundles at all destinations in backup.copies.

    Exit 3: a destination could not be read.
    """
    from mlops_infra.app.backup.copies import list_copies
    from mlops_infra.ui.backup_copies import copies_shape, copies_text

    with flow.connected(options_of(ctx)) as (out, context, transport):
        found = list_copies(context, transport)
    out.text(copies_text(found, out.style))
    out.answer(copies_shape(found))
    return ExitCode.PARTLY if any(isinstance(f, InfraError) for f in found.values()) else ExitCode.DONE


def fetch(
    ctx: typer.Context,
    place: str = typer.Argument(..., help="A name from backup.copies.", show_default=False),
    name: str = typer.Argument("last", help="A file name there, or `last`."),
    keys: list[Path] = KEYS,
) -> int:
    """Fetch a bundle from a copy destination, and verify it.

    Example:  mlops-infra backup fetch vault
    """
    from mlops_infra.app.backup.copies import fetch_bundle

    with flow.connected(options_of(ctx)) as (out, context, transport):
        bundle = fetch_bundle(context, transport, place, name, keys)
    out.text(f"{bundle}: all checksums match")
    out.answer({"bundle": str(bundle), "ok": True})
    return ExitCode.DONE


def prune(ctx: typer.Context, keys: list[Path] = KEYS) -> int:
    """Remove old bundles here and at all copy destinations.

    The newest backup.keep bundles stay; with backup.remove_by_age not those older than backup.keep_days. Nothing is
    removed while a clock may be wrong. Asks first. The newest bundle that verifies is kept everywhere; if none
    verifies, nothing is removed. Files of `backup resources` are counted separately. Exit 3: a destination failed.
    """
    from mlops_infra.app.backup.age_question import ask_about_age
    from mlops_infra.app.backup.prune import Prune, Pruned, Retention
    from mlops_infra.ui.backup_copies import pruned_shape, pruned_text, retention_text
    from mlops_infra.ui.terminal import as_text

    options = options_of(ctx)
    terminal = flow.terminal_of(options, {Retention: as_text(retention_text), Pruned: as_text(pruned_text)})
    ask_about_age(flow.request_of(options), terminal)
    return flow.apply(flow.request_of(options), terminal, Prune(keys), pruned_shape).exit_code
