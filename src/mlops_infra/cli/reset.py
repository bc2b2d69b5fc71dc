"""`reset`: uninstall the platform."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.allow import RESULT_LOSS
from mlops_infra.cli.options import options_of
from mlops_infra.cli.remove import VOLUME_LOSS

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra reset --allow-volume-loss  |  mlops-infra reset worker-3")
def reset(
    ctx: typer.Context,
    hosts: list[str] = typer.Argument(None, metavar="HOST", help="Default: the whole platform.", show_default=False),
    allow_volume_loss: bool = VOLUME_LOSS,
    allow_result_loss: bool = RESULT_LOSS,
    no_backup: bool = typer.Option(False, "--no-backup", help="Do not back up the cluster first."),
) -> int:
    """Uninstall the platform from its hosts.

    Shows what will be lost, and asks you to type the platform's name. Makes a backup, then removes Kubernetes, etcd,
    volumes, HAProxy's configuration and everything else that `up` has written. Packages stay, but do not run. SSH
    logins are not changed. Works without the API. Hosts that do not respond are named, and left as they are.

    With HOST it resets only these hosts. A host that the cluster still uses is refused: see `workers remove` and
    `masters remove`.

    Exit codes: 0 done, 1 failed, 3 done on some hosts, 4 no host was reachable.
    """
    from dataclasses import replace

    from mlops_infra.app.change import change
    from mlops_infra.app.nodes.reset import Reset
    from mlops_infra.app.platform import open_platform
    from mlops_infra.ui.backup import steps_of
    from mlops_infra.ui.reset import reset_shape, reset_views

    options = options_of(ctx)
    terminal = flow.terminal_of(options, reset_views())
    names = (*(hosts or ()), *options.limit)
    wanted = Reset(names, steps_of(terminal.out), backs_up=not no_backup, loses_volumes=allow_volume_loss)
    # Masters that are not meant still tell whether the cluster uses a host.
    request = replace(flow.request_of(options, allow_result_loss=allow_result_loss), limit=())
    with open_platform(request, terminal.ask_secret) as platform:
        done = change(platform, terminal, wanted, word=platform.cluster.name)
    terminal.out.answer(reset_shape(done))
    return done.exit_code
