"""`mlops-infra lab …`: the platform's twin on this machine."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

import typer

from mlops_infra.cli.options import DEFAULT_CONFIG, Options, options_of
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.lab.fault_kinds import Fault
from mlops_infra.ui import lab as ui

__all__ = ["app"]

app = typer.Typer(help="A lab of the hosts in cluster.yaml, on this machine. Needs root.")

_HOSTS = typer.Argument(None, metavar="HOST", help="Default: all hosts.", show_default=False)
_PASS_ON = {"ignore_unknown_options": True, "allow_interspersed_args": False}


@app.command()
def up(
    ctx: typer.Context,
    *,
    install: bool = typer.Option(False, "--install", help="Install missing packages on this machine, with apt-get."),
    debian12: list[str] = typer.Option(
        [], "--debian12", metavar="HOST", help="Run this host with Debian 12 (repeatable). Default: the last worker."
    ),
    no_debian12: bool = typer.Option(False, "--no-debian12", help="Run all hosts with Debian 13."),
    no_mirror: bool = typer.Option(False, "--no-mirror", help="Only boot the hosts; no mirror."),
    minimal_mirror: bool = typer.Option(
        False, "--minimal-mirror", help="Mirror only what cluster.yaml enables. After enabling more, run this again."
    ),
) -> None:
    """Boot the hosts of cluster.yaml on this machine, and a mirror.

    Real systemd, sshd and apt in network namespaces. Running hosts are kept. Afterwards `--lab` points any command
    at the lab.

    Examples:  mlops-infra lab up --install  |  mlops-infra lab up --no-mirror --debian12 worker-1
    """
    from mlops_infra.app.site.for_mirror import load_for_lab
    from mlops_infra.lab.lifecycle import up as boot

    if debian12 and no_debian12:
        raise UsageError("--debian12 cannot be combined with --no-debian12")
    if minimal_mirror and no_mirror:
        raise UsageError("--minimal-mirror cannot be combined with --no-mirror")
    options = options_of(ctx)
    chosen: list[str] | None = [] if no_debian12 else (debian12 or None)
    cluster = load_for_lab(options.config)
    boot(
        cluster,
        options.config,
        ui.progress(),
        debian12=chosen,
        install=install,
        mirror=not no_mirror,
        minimal_mirror=minimal_mirror,
    )
    _show_status(options)


@app.command()
def status(ctx: typer.Context) -> None:
    """Show the state of each lab host. Exit 2: a host is unhealthy.

    Power, systemd, network link, disk, memory, uptime.
    """
    if not _show_status(options_of(ctx)):
        raise typer.Exit(ExitCode.CHANGES)


@app.command()
def fail(
    ctx: typer.Context,
    fault: Fault = typer.Argument(..., help="The kind of fault.", show_default=False),
    hosts: list[str] = typer.Argument(..., metavar="HOST", help="The hosts that get it.", show_default=False),
) -> None:
    """Cause a fault: power cut, pulled cable, full disk, freeze, Xid.

    Examples:  mlops-infra lab fail power master-2  |  mlops-infra lab fail cable worker-1
    """
    from mlops_infra.lab.faults import fail as strike

    options = options_of(ctx)
    strike(fault, hosts, _named(options), ui.progress())


@app.command()
def heal(ctx: typer.Context, hosts: list[str] = _HOSTS) -> None:
    """Undo all faults.

    A host that was powered off boots again with its disk as it was.
    """
    from mlops_infra.lab.faults import heal as undo_faults

    undo_faults(hosts or [], _named(options_of(ctx)), ui.progress())


@app.command()
def reset(ctx: typer.Context, hosts: list[str] = _HOSTS) -> None:
    """Reset hosts to bare machines, in seconds.

    Cuts the power, discards the disk, and boots from the same root file system.
    """
    from mlops_infra.lab.lifecycle import reset as make_bare

    options = options_of(ctx)
    what = ", ".join(hosts) if hosts else "all hosts"
    if not options.yes:
        typer.confirm(f"Delete all data on {what} of the lab?", abort=True, err=True)
    make_bare(hosts or [], _named(options), ui.progress())


@app.command()
def down(ctx: typer.Context) -> None:
    """Remove the lab.

    No process, mount, namespace, cgroup or network link of it remains. Safe to repeat, even after a crash.
    """
    from mlops_infra.lab.lifecycle import down as remove

    left = remove(_named(options_of(ctx)), ui.progress())
    if left:
        raise InfraError(
            "not everything of the lab could be removed",
            details="\n".join(left),
            cause="something still uses it, such as a shell inside",
            remedy="end it, then mlops-infra lab down",
        )


@app.command("exec", context_settings=_PASS_ON)
def execute(
    ctx: typer.Context,
    host: str = typer.Argument(..., metavar="HOST", show_default=False),
    command: list[str] = typer.Argument(..., metavar="CMD", show_default=False),
) -> None:
    """Run a command on a host as root, over SSH.

    The exit code is that of the command.

    Example:  mlops-infra lab exec master-1 -- journalctl -u kubelet -n 20
    """
    from mlops_infra.lab.clients import ssh_command
    from mlops_infra.lab.state import current

    lab = current(_named(options_of(ctx)))
    words = command[1:] if command[0] == "--" else command
    done = subprocess.run(ssh_command(lab.twin.host(host), lab.config, words, as_root=True), check=False)
    raise typer.Exit(done.returncode)


@app.command()
def ssh(
    ctx: typer.Context,
    host: str = typer.Argument(..., metavar="HOST", show_default=False),
    command: list[str] = typer.Argument(None, metavar="CMD", help="Default: a shell.", show_default=False),
) -> None:
    """Open a shell or run a command on a host, as the SSH user.

    That is the user of cluster.yaml. The exit code is that of the command.

    Examples:  mlops-infra lab ssh master-1  |  mlops-infra lab ssh master-1 -- df -h
    """
    from mlops_infra.lab.clients import ssh_command
    from mlops_infra.lab.state import current

    lab = current(_named(options_of(ctx)))
    _become(ssh_command(lab.twin.host(host), lab.config, command or ()))


@app.command(context_settings=_PASS_ON)
def curl(
    ctx: typer.Context,
    arguments: list[str] = typer.Argument(..., metavar="ARG", help="Arguments of curl.", show_default=False),
) -> None:
    """Run curl as a client on the lab's network.

    The name of the control plane resolves as on the nodes.

    Example:  mlops-infra lab curl -- -k https://10.110.190.21:6443/readyz
    """
    from mlops_infra.lab.clients import curl_command
    from mlops_infra.lab.state import current
    from mlops_infra.model.load import load_cluster

    lab = current(_named(options_of(ctx)))
    cluster = load_cluster(lab.config, strict=False).cluster
    _become(curl_command(arguments, cluster.endpoint_name, cluster.endpoint_address))


@app.command(context_settings=_PASS_ON)
def run(
    ctx: typer.Context,
    command: list[str] = typer.Argument(..., metavar="CMD", show_default=False),
    names: list[str] = typer.Option([], "--name", metavar="NAME", help="Another name below the domain (repeatable)."),
) -> None:
    """Run a program of this machine in the lab's network.

    For it the API's name and the platform's names below ingress.domain resolve as they would at a site. The exit code
    is that of the program.

    Example:  mlops-infra lab run --name shop -- curl -k https://shop.ml.example.com
    """
    from mlops_infra.app.next_steps import platform_names
    from mlops_infra.lab.clients import local_command
    from mlops_infra.lab.state import current
    from mlops_infra.lab.web_address import web_address
    from mlops_infra.model.load import load_cluster

    lab = current(_named(options_of(ctx)))
    cluster = load_cluster(lab.config, strict=False).cluster
    addresses = {cluster.endpoint_name: cluster.endpoint_address}
    if below := platform_names(cluster, names):
        if address := web_address(cluster, lab):
            addresses |= dict.fromkeys(below, address)
        else:
            ui.show_unknown_address(cluster.ingress.domain or "")
    _become(local_command(command, addresses))


def _named(options: Options) -> Path | None:
    """The cluster.yaml of the lab; None where no file is here: the lab that is running is used then."""
    return options.config if options.config != DEFAULT_CONFIG or options.config.exists() else None


def _show_status(options: Options) -> bool:
    from mlops_infra.lab.status import statuses

    found = statuses(_named(options))
    ui.show_status(found, as_json=options.json)
    return ui.is_healthy(found)


def _become(command: list[str]) -> NoReturn:
    """Replace this process, so that the program gets signals and the terminal."""
    sys.stdout.flush()
    os.execvp(command[0], command)  # noqa: S606
