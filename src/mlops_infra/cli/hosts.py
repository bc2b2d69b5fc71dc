"""`hosts ping|list|trust|exec|apply|maintenance|patch`."""

from __future__ import annotations

import re
from contextlib import closing
from enum import StrEnum

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.maintenance import app as maintenance
from mlops_infra.cli.options import options_of
from mlops_infra.cli.parts import PARTS
from mlops_infra.cli.remove import EVICT_JOBS, POD_LOSS
from mlops_infra.errors import ExitCode, UsageError


class Reboot(StrEnum):
    AUTO = "auto"
    NEVER = "never"


app = typer.Typer(help="Connect to the hosts, and prepare them.")
app.add_typer(maintenance, name="maintenance")


@app.command()
def ping(ctx: typer.Context) -> int:
    """Log in to every host and become root.

    Exit codes: 0 all hosts respond, 3 some, 4 none.

    Example:  mlops-infra hosts ping --limit master-1
    """
    from mlops_infra.app.hosts import chosen, exit_code, transport_of
    from mlops_infra.app.hosts import ping as ping_hosts
    from mlops_infra.ui.hosts import ping_shape, ping_text

    options = options_of(ctx)
    out, context = flow.unconnected(options)
    hosts = chosen(context, options.limit)
    with closing(transport_of(context, out.ask_secret)) as transport:
        found = ping_hosts(transport, hosts)
    out.text(ping_text(found, out.style))
    out.answer(ping_shape(found))
    bad = sum(p.problem is not None for p in found)
    return exit_code(len(found) - bad, bad, len(found))


@app.command("list")
def list_(ctx: typer.Context) -> None:
    """List the hosts and how SSH connects to them.

    Connects to no host.
    """
    from mlops_infra.app.hosts import chosen
    from mlops_infra.ui.hosts import list_shape, list_text

    options = options_of(ctx)
    out, context = flow.unconnected(options)
    rows = [(target, context.cluster.role(name)) for name, target in chosen(context, options.limit).items()]
    out.text(list_text(rows))
    out.answer(list_shape(rows))


@app.command("trust")
def trust_(
    ctx: typer.Context,
    hosts: list[str] = typer.Argument(None, help="Hosts, or `bastion`. Default: all."),
    fingerprint: list[str] = typer.Option(
        [], "--fingerprint", metavar="SHA256:...", help="A fingerprint that you know from another source."
    ),
    replace: bool = typer.Option(False, "--replace", help="Accept the changed key of a host."),
) -> int:
    """Show the SSH host keys, ask, and pin them.

    Commands connect only to hosts with a pinned key. Compare the fingerprints with `ssh-keygen -lf
    /etc/ssh/ssh_host_ed25519_key.pub` on each machine. `--yes` needs the `--fingerprint` of each key, or `host_key` in
    cluster.yaml.
    """
    from mlops_infra.app.site.context import open_site
    from mlops_infra.app.trust import HostKeys, trust
    from mlops_infra.ui.hosts import keys_shape, keys_text
    from mlops_infra.ui.terminal import as_text

    options = options_of(ctx)
    terminal = flow.terminal_of(options, {HostKeys: as_text(lambda found, style: keys_text(found.keys, style))})
    context = open_site(options.config, options.lab)
    done = trust(context, terminal, [*(hosts or ()), *options.limit], fingerprint, replace=replace)
    terminal.out.answer(keys_shape(done.keys))
    if done.refused + done.unreachable < len(done.keys):
        terminal.out.text(f"pinned in {context.site.known_hosts}")
    return done.exit_code


@app.command("exec", context_settings={"allow_interspersed_args": False})
def exec_(
    ctx: typer.Context,
    command: list[str] = typer.Argument(..., metavar="CMD", help="A command; a single word is run by sh."),
    deadline: float = typer.Option(600.0, "--deadline", help="Time limit in seconds."),
) -> int:
    """Run a command as root on all hosts.

    Each line of output starts with the name of its host.

    Examples:  mlops-infra hosts exec -- uptime   |   mlops-infra hosts exec --limit lb-1 -- 'df -h | tail -3'
    """
    from mlops_infra.app.hosts import chosen, exit_code, run_everywhere, transport_of
    from mlops_infra.ui.hosts import output_line, ran_shape, ran_text

    options = options_of(ctx)
    out, context = flow.unconnected(options)
    hosts = chosen(context, options.limit)
    style = out.style
    with closing(transport_of(context, out.ask_secret)) as transport:
        found = run_everywhere(
            transport,
            hosts,
            command,
            deadline=deadline,
            on_line=None if options.json else lambda host, line: out.text(output_line(host, line, style)),
            on_stop=lambda: out.aside(f"interrupted: stopping the command on {', '.join(hosts)}"),
        )
    if rest := ran_text(found, out.style):
        out.aside(rest)
    out.answer(ran_shape(found))
    if any(r.stopped for r in found):
        return ExitCode.INTERRUPTED
    return exit_code(sum(r.ok for r in found), sum(r.problem is not None for r in found), len(found))


@app.command()
def apply(ctx: typer.Context) -> int:
    """Prepare the hosts: packages, settings, container runtime.

    This is `up`, limited to these phases.

    Example:  mlops-infra hosts apply --limit worker-3
    """
    return flow.converge(options_of(ctx), part=PARTS["hosts"])


@app.command(
    epilog="Examples:  mlops-infra hosts patch  |  mlops-infra hosts patch worker-1 worker-2  |  "
    "mlops-infra hosts patch --reboot never --yes"
)
def patch(
    ctx: typer.Context,
    hosts: list[str] = typer.Argument(None, metavar="HOST", help="Default: all that are not in maintenance."),
    reboot: Reboot = typer.Option(Reboot.AUTO, "--reboot", help="`auto`: where the updates ask for it."),
    *,
    driver_branch: str | None = typer.Option(
        None, "--driver-branch", metavar="NUMBER", help="Move NVIDIA's driver to this later branch, such as 595."
    ),
    allow_pod_loss: bool = POD_LOSS,
    evict_jobs: bool = EVICT_JOBS,
) -> int:
    """Install the distribution's package updates, host by host.

    Load balancers first, then masters, then workers. A node that needs a reboot leaves service before, and the next
    host waits until it is healthy again. Kubernetes and containerd stay as they are: `upgrade` is for them. The first
    failure stops the rest; the same command continues.

    Exit codes: 0 done, 1 failed, 3 a host still needs a reboot, or an update of its kernel or GPU driver.
    """
    from dataclasses import replace

    from mlops_infra.app.nodes.patch import Patch, check_gpu_hosts
    from mlops_infra.app.outage.leaving import Allowed
    from mlops_infra.ui.patch import patch_views, patched_shape

    options = options_of(ctx)
    terminal = flow.terminal_of(options, patch_views())
    wanted = Patch(
        (*(hosts or ()), *options.limit),
        reboot is Reboot.AUTO,
        Allowed(pods=allow_pod_loss, jobs=evict_jobs),
        driver_branch=_parse_branch(driver_branch),
    )
    if wanted.driver_branch is not None:
        # Opening the platform may connect to the masters already.
        _, context = flow.unconnected(options)
        check_gpu_hosts(context.cluster, wanted.names)
    # Masters that are not meant still drain nodes and tell about etcd.
    return flow.apply(replace(flow.request_of(options), limit=()), terminal, wanted, patched_shape).exit_code


def _parse_branch(given: str | None) -> int | None:
    """The value of --driver-branch. Raises UsageError."""
    if given is None:
        return None
    if not re.fullmatch("[1-9][0-9]{2}", given):
        raise UsageError(
            f"--driver-branch: {given!r} is not a branch of NVIDIA's driver",
            remedy="Give only the first number of the driver's version, such as 595 for 595.71.05.",
        )
    return int(given)
