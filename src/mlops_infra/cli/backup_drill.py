"""`backup drill`: is it really a backup?"""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of
from mlops_infra.errors import ExitCode

__all__ = ["drill"]


def drill(
    ctx: typer.Context,
    bundle: str = typer.Argument("last", help="A path, a file name, or `last`: the newest at any place."),
    on: str = typer.Option("", "--on", metavar="MASTER", help="Run on this master. Default: the last in cluster.yaml."),
    keys: list[Path] = typer.Option([], "--key", metavar="FILE", help="A private age key. Default: the site's."),
    volume: str = typer.Option("", "--volume", metavar="NAMESPACE/CLAIM", help="The volume. Default: a random one."),
) -> int:
    """Restore a bundle into a temporary cluster, and compare.

    An etcd and an API server run in containers on a master, without network and with limited memory and CPU; the
    cluster is not touched, and everything is removed. Reports the time it took and the age of the data. With
    backup.volumes, one volume is restored beside itself and compared; and the database of the ML services is loaded,
    and the files of its models are looked for. Exit 2: something was not restored.

    Example:  mlops-infra backup drill
    """
    from mlops_infra.app.backup.chosen import identities_of
    from mlops_infra.app.backup.drill import run_drill
    from mlops_infra.app.backup.newest import bundle_to_drill
    from mlops_infra.ui.backup import steps_of
    from mlops_infra.ui.backup_drill import drill_shape, drill_text

    with flow.connected(options_of(ctx)) as (out, context, transport):
        opened = identities_of(context, keys)
        path = bundle_to_drill(context, transport, bundle, opened, out.aside).path
        done = run_drill(context, transport, path, opened, steps_of(out), on=on or None)
    out.text(drill_text(done, out.style))
    if not (context.cluster.backup.saves_volumes or volume):
        out.answer(drill_shape(done))
        return done.exit_code
    from mlops_infra.app.platform import open_platform
    from mlops_infra.app.volumes.drill import drill_volume
    from mlops_infra.phases.addon.registry import having
    from mlops_infra.ui import volumes
    from mlops_infra.ui.capabilities import DrillsBackup

    with open_platform(flow.request_of(options_of(ctx)), out.ask_secret) as platform:
        tried = drill_volume(platform, volume)
        out.text(volumes.drill_text(tried, out.style))
        is_ok, fields = done.ok and not (tried and tried.different), {}
        for addon in having(DrillsBackup):
            works, text, fields[addon.name] = addon.drill(platform, out.style)
            is_ok = is_ok and works
            if text:
                out.text(text)
    out.answer({**drill_shape(done), "ok": is_ok, "volume": volumes.drill_shape(tried), **fields})
    return ExitCode.DONE if is_ok else ExitCode.CHANGES
