"""`upgrade plan|rehearse|apply|status`."""

from __future__ import annotations

from pathlib import Path

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import KEYS, AllHosts, options_of
from mlops_infra.cli.remove import EVICT_JOBS, POD_LOSS
from mlops_infra.errors import ExitCode, UsageError

__all__ = ["app"]

app = typer.Typer(help="Upgrade Kubernetes, release by release, and the other components.")

_TO = typer.Option("", "--to", metavar="VERSION", help="Kubernetes: 1.33, or 1.33.4. Default: the next minor release.")
_COMPONENTS = typer.Argument(
    None,
    metavar="[COMPONENT]...",
    help="kubernetes, containerd, addons, or one add-on such as grafana. Default: all.",
    show_default=False,
)


@app.command(epilog="Examples:  mlops-infra upgrade plan  |  mlops-infra upgrade plan --to 1.33")
def plan(
    ctx: typer.Context,
    components: list[str] = _COMPONENTS,
    to: str = _TO,
    allow_pod_loss: bool = POD_LOSS,
    evict_jobs: bool = EVICT_JOBS,
) -> int:
    """Show the upgrade path, and what must be fixed first.

    Components other than Kubernetes get the versions in cluster.yaml. With `addons`, or the name of an add-on, those
    that have their default version get a supported release instead.

    Changes nothing. Exit codes: 0 nothing to upgrade, 2 an upgrade is possible, 4 no host was reachable.
    """
    from mlops_infra.app.outage.leaving import Allowed
    from mlops_infra.app.upgrade.plan import plan_upgrade
    from mlops_infra.ui.upgrade import plan_shape, upgrade_plan_text

    allowed = Allowed(pods=allow_pod_loss, jobs=evict_jobs)
    found = flow.show(
        options_of(ctx),
        lambda platform: plan_upgrade(platform, to, components or (), allowed),
        upgrade_plan_text,
        plan_shape,
    )
    return found.exit_code


@app.command(
    cls=AllHosts, epilog="Examples:  mlops-infra upgrade rehearse  |  mlops-infra upgrade rehearse x.tar.age --to 1.33"
)
def rehearse(
    ctx: typer.Context,
    bundle: str = typer.Argument("last", help="A backup of the platform: a path, a file name, or `last`."),
    to: str = _TO,
    keys: list[Path] = KEYS,
    keep: bool = typer.Option(False, "--keep", help="Leave the copy running afterwards, to look at it."),
) -> int:
    """Try an upgrade on a copy of the platform on this machine.

    Restores a backup in a lab with the same hosts, and upgrades them there like `upgrade apply`. Reports the time per
    release, failed requests to the API and to Ingresses, and workloads that did not come back. The platform itself is
    not contacted. Needs root, and no other lab on this machine.

    Exit codes: 0 all came back and no request failed, 1 failed, 2 something to look at.
    """
    from mlops_infra.app.upgrade.rehearse import Rehearsal
    from mlops_infra.app.upgrade.rehearse import rehearse as run
    from mlops_infra.ui.backup import steps_of
    from mlops_infra.ui.lab import progress
    from mlops_infra.ui.rehearse import rehearsal_views, rehearsed_shape

    options = options_of(ctx)
    if options.limit or options.lab:
        raise UsageError("--limit and --lab are not possible: this starts a lab of its own, with all hosts")
    terminal = flow.terminal_of(options, rehearsal_views(verbose=options.verbose))
    done = run(options.config, Rehearsal(bundle, to, keys, keep), terminal, steps_of(terminal.out), progress())
    terminal.show(done)
    terminal.out.answer(rehearsed_shape(done))
    return done.exit_code


@app.command(
    cls=AllHosts, epilog="Examples:  mlops-infra upgrade apply --to 1.33 --yes  |  mlops-infra upgrade apply containerd"
)
def apply(
    ctx: typer.Context,
    components: list[str] = _COMPONENTS,
    *,
    to: str = _TO,
    allow_pod_loss: bool = POD_LOSS,
    evict_jobs: bool = EVICT_JOBS,
    allow_data_loss: bool = typer.Option(
        False, "--allow-data-loss", help="Allow a new release to delete claims, namespaces and CRDs."
    ),
) -> int:
    """Upgrade the cluster without taking it out of service.

    Makes a backup, then upgrades the masters one after the other, and the workers in rounds. Each node leaves the load
    balancer, and it is drained within the disruption budgets. Stops at the first failure; the same command
    continues from there. cluster.yaml gets the new version after each finished release.

    Components other than Kubernetes get the versions in cluster.yaml.

    Exit codes: 0 done, 1 failed, 2 done but the smoke test fails, 3 done on some hosts.
    """
    from mlops_infra.app.outage.leaving import Allowed
    from mlops_infra.app.upgrade.apply import Upgrade
    from mlops_infra.ui.backup import steps_of
    from mlops_infra.ui.upgrade import upgrade_views, upgraded_shape

    options = options_of(ctx)
    options.refuse_limit("an upgrade covers all nodes")
    allowed = Allowed(pods=allow_pod_loss, jobs=evict_jobs)
    terminal = flow.terminal_of(options, upgrade_views(verbose=options.verbose))
    wanted = Upgrade(to, tuple(components or ()), steps_of(terminal.out), allowed)
    request = flow.request_of(options, allow_data_loss=allow_data_loss)
    return flow.apply(request, terminal, wanted, upgraded_shape).exit_code


@app.command(epilog="Example:  mlops-infra upgrade status")
def status(ctx: typer.Context) -> int:
    """Show the versions of cluster.yaml, control plane and kubelets.

    Changes nothing. Exit 2: an upgrade was interrupted.
    """
    from mlops_infra.app.upgrade.state import upgrade_state
    from mlops_infra.ui.upgrade import state_shape, state_text

    found = flow.show(options_of(ctx), upgrade_state, state_text, state_shape)
    return ExitCode.CHANGES if found.unfinished else ExitCode.DONE
