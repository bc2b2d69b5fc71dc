"""The command line: the table of commands, which are loaded when called, and the exit codes.

Help is plain text, because rich would double its time.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import os
import signal
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NoReturn, TextIO

import typer
from typer.core import TyperGroup

from mlops_infra import __version__
from mlops_infra.cache import keeping_compiled_code
from mlops_infra.cli.options import Options, adopt, common_parameters
from mlops_infra.client.cli.repeats import refuse_repeats
from mlops_infra.errors import Declined, ExitCode, InfraError, UsageError

if TYPE_CHECKING:
    from types import ModuleType

__all__ = ["COMMANDS", "Entry", "app", "command_tree", "load", "main", "run"]

PROGRAM = "mlops-infra"


_ONLY_APPLY = ("network", "metrics", "addons", "security")
"""Groups that have no module: their one command is `apply`."""
_HIDDEN = (*_ONLY_APPLY, "storage", "ingress", "logging", "explain", "docs", "events", "runs")
"""Commands that `--help` does not list: its text names them or their replacements, or few users need them."""


@dataclass(frozen=True, slots=True)
class Entry:
    """One line of the table. `network`: the command connects to hosts, so `--lab` moves it into the lab's network."""

    name: str
    help: str
    section: str
    group: bool = False
    network: bool = False

    @property
    def module(self) -> str:
        return f"mlops_infra.cli.{'part_group' if self.name in _ONLY_APPLY else self.name.replace('-', '_')}"


_PLATFORM, _PARTS, _HOSTS, _LAB = "Platform", "Parts of the platform", "Configuration and hosts", "Lab and mirror"

COMMANDS: dict[str, Entry] = {
    entry.name: entry
    for entry in (
        Entry("init", "Write a commented cluster.yaml.", _PLATFORM),
        Entry("validate", "Check cluster.yaml and report all mistakes at once.", _PLATFORM),
        Entry("plan", "Show what `up` would change, and why.", _PLATFORM, network=True),
        Entry("up", "Make the platform match cluster.yaml.", _PLATFORM, network=True),
        Entry("status", "Show nodes, addresses, add-ons and findings.", _PLATFORM, network=True),
        Entry("smoke", "Test DNS, pods, Services and Ingress with real traffic.", _PLATFORM, network=True),
        Entry("backup", "Back up, verify and restore the cluster.", _PLATFORM, group=True, network=True),
        Entry("doctor", "Find what is wrong, why, and how to fix it.", _PLATFORM, group=True, network=True),
        Entry("explain", "Explain a check of `doctor`.", _PLATFORM),
        Entry("docs", "Print a page of the manual, or list the pages.", _PLATFORM),
        Entry("logs", "Show the log of a component or a pod.", _PLATFORM, network=True),
        Entry("events", "Show the events of the cluster, newest first.", _PLATFORM, network=True),
        Entry("upgrade", "Upgrade Kubernetes, release by release.", _PLATFORM, group=True, network=True),
        Entry("reset", "Uninstall the platform from its hosts.", _PLATFORM, network=True),
        Entry("kubeconfig", "Fetch the administrator's kubeconfig.", _PLATFORM, network=True),
        Entry("certs", "Certificates: check expiry dates, renew.", _PLATFORM, group=True, network=True),
        Entry("access", "Roles and namespaces for users, and their kubeconfigs.", _PLATFORM, group=True, network=True),
        Entry("lb", "Load balancers: HAProxy in front of API and ingress.", _PARTS, group=True, network=True),
        Entry("masters", "Control plane: API servers, etcd, controllers.", _PARTS, group=True, network=True),
        Entry("workers", "Worker nodes.", _PARTS, group=True, network=True),
        Entry("network", "Pod network: Flannel.", _PARTS, group=True, network=True),
        Entry("metallb", "MetalLB: addresses for Services of type LoadBalancer.", _PARTS, group=True, network=True),
        Entry("ingress", "Ingress controller.", _PARTS, group=True, network=True),
        Entry("storage", "Persistent volumes: local-path provisioner.", _PARTS, group=True, network=True),
        Entry("metrics", "metrics-server, for `kubectl top` and autoscaling.", _PARTS, group=True, network=True),
        Entry("monitoring", "Prometheus, Alertmanager, Grafana.", _PARTS, group=True, network=True),
        Entry("logging", "Central logs: the store and its collectors.", _PARTS, group=True, network=True),
        Entry("ml", "Machine learning: MLflow, registry, object store, queue.", _PARTS, group=True, network=True),
        Entry("addons", "Your own Helm charts and manifests.", _PARTS, group=True, network=True),
        Entry("security", "Firewall and roles for users.", _PARTS, group=True, network=True),
        Entry("config", "Show cluster.yaml or its JSON Schema; fetch the applied one.", _HOSTS, group=True),
        Entry("secrets", "Generated passwords: show, rotate.", _HOSTS, group=True, network=True),
        Entry("hosts", "Connect to the hosts, and prepare them.", _HOSTS, group=True, network=True),
        Entry("runs", "List and show earlier runs.", _HOSTS, group=True),
        Entry("lab", "A lab of the hosts in cluster.yaml, on this machine.", _LAB, group=True),
        Entry("mirror", "Packages, images and files for offline sites.", _LAB, group=True),
    )
}

_OTHER_NAMES = {
    **dict.fromkeys(("uninstall", "destroy", "teardown"), "reset"),
    **dict.fromkeys(("install", "apply", "deploy", "create"), "up"),
    **dict.fromkeys(("troubleshoot", "diagnose", "check"), "doctor"),
    **dict.fromkeys(("patch", "reboot"), "hosts patch"),
    "diff": "plan",
}
"""What other tools call our commands. They are hints, not aliases: a guess must not change a platform."""


class LazyGroup(TyperGroup):
    """Loads the module of a command only when it is called; the table has its name and help."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if (ours := _OTHER_NAMES.get(args[0])) and not ctx.resilient_parsing:
            remedy = f"`{PROGRAM} {ours}`"
            if ours in COMMANDS:
                remedy += f": {COMMANDS[ours].help}"
            raise UsageError(f"No such command '{args[0]}'.", remedy=remedy)
        name, command, rest = super().resolve_command(ctx, args)
        if name in COMMANDS:
            command = load(COMMANDS[name], forgiving=ctx.resilient_parsing) or command
        return name, command, rest

    def invoke(self, ctx: Any) -> Any:
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt as error:
            # Typer would exit without a word, so that `run` could not report it.
            raise typer.Abort from error

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        shown = [entry for entry in COMMANDS.values() if entry.name not in _HIDDEN]
        for section in dict.fromkeys(entry.section for entry in shown):
            with formatter.section(section):
                formatter.write_dl([(e.name, e.help) for e in shown if e.section == section])


def load(entry: Entry, *, forgiving: bool = False) -> Any:
    """The real command behind a line of the table, with the common options.

    Raises InfraError when its module is not there (None when `forgiving`: completion never complains).
    """
    try:
        module = importlib.import_module(entry.module)
    except ModuleNotFoundError as error:
        if error.name != entry.module:
            raise
        if forgiving:
            return None
        raise InfraError(
            f"The command `{entry.name}` is not part of this installation",
            cause=f"The module {entry.module} is missing.",
            remedy="Install mlops-infra again, or use a newer version.",
        ) from error
    command = _command_in(module, entry)
    command.name = entry.name
    return adopt(command, _enter_lab if entry.network else None, has_hosts=entry.network)


def _command_in(module: ModuleType, entry: Entry) -> Any:
    commands: typer.Typer | None = (
        module.group(entry.name) if entry.name in _ONLY_APPLY else getattr(module, "app", None)
    )
    if commands is None:
        commands = typer.Typer(add_completion=False)
        commands.command()(getattr(module, entry.name.replace("-", "_")))
    if entry.group:
        return typer.main.get_group(commands)
    return typer.main.get_command(commands)


def _enter_lab(options: Options) -> None:
    """`--lab`: joins the lab's network namespace, once, before the command starts any thread."""
    if options.lab:
        from mlops_infra.lab.enter import enter_lab_network

        enter_lab_network()


app = typer.Typer(
    name=PROGRAM,
    cls=LazyGroup,
    rich_markup_mode=None,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    no_args_is_help=True,
    epilog=f"Examples:  {PROGRAM} init  |  {PROGRAM} plan  |  {PROGRAM} up  |  {PROGRAM} --lab up --yes",
)


def _version(*, wanted: bool) -> None:
    if wanted:
        _write(sys.stdout, f"{PROGRAM} {__version__}\n")
        raise typer.Exit


@app.callback()
def _root(
    version: bool = typer.Option(
        False, "--version", is_eager=True, callback=lambda value: _version(wanted=value), help="Show the version."
    ),
) -> None:
    """Turns your own servers into a machine learning platform on Kubernetes over SSH, and keeps it healthy.

    This command is for the administrator. Data scientists train and serve models with the command `mlops`.

    cluster.yaml describes the platform; `plan` shows what would change, `up` applies it. For one part, use
    `up --only PART` and `status PART`.

    `mlops-infra docs` lists the pages of the manual. `mlops-infra docs commands` includes the less common commands.
    """


def _stub() -> None:
    """Replaced by the real command when it is called."""


for _entry in COMMANDS.values():
    app.command(_entry.name, help=_entry.help)(_stub)


def command_tree() -> Any:
    """The root command with the common options; commands below it load when called."""
    root = typer.main.get_command(app)
    root.params += common_parameters()
    refuse_repeats(root)
    return root


def run(arguments: Sequence[str]) -> int:
    """Runs one command line and returns the exit code; every error has been shown. For `main` and for tests."""
    as_json = "--json" in arguments
    try:
        answer = command_tree().main(args=list(arguments), prog_name=PROGRAM, standalone_mode=False)
    except InfraError as error:
        return _show(error, as_json=as_json)
    except (KeyboardInterrupt, Declined, typer.Abort, EOFError) as error:
        # Typer's prompts turn Ctrl-C into Abort.
        if KeyboardInterrupt in (type(error), type(error.__context__)):
            _write(sys.stderr, "\ninterrupted\n")
            return ExitCode.INTERRUPTED
        _write(sys.stderr, "aborted: not confirmed, nothing was changed\n")
        return ExitCode.FAILED
    except typer.TyperException as error:
        return _show_usage(error, as_json=as_json)
    except BrokenPipeError:
        # The reader (`| head`) has closed the pipe; nothing must be written at exit either.
        sys.stdout = open("/dev/null", "w")  # noqa: PTH123, SIM115
        return ExitCode.FAILED
    except Exception as error:
        from mlops_infra.terminal.errors import unexpected

        return _show(unexpected(error), as_json=as_json)
    return answer if isinstance(answer, int) else ExitCode.DONE


def _write(stream: TextIO, text: str) -> None:
    from mlops_infra.terminal.console import write

    write(stream, text)


def _show(error: InfraError, *, as_json: bool) -> int:
    from mlops_infra.terminal.errors import show

    show(error, as_json=as_json)
    return error.exit_code


def _show_usage(error: typer.TyperException, *, as_json: bool) -> int:
    """Click's own exit code 2 would read as "changes pending"."""
    context = getattr(error, "ctx", None)
    if type(error).__name__ == "NoArgsIsHelpError":
        _write(sys.stderr, f"{error.format_message()}\n")
        return ExitCode.USAGE
    remedy = f"`{context.command_path} --help` shows its usage." if context is not None else ""
    return _show(UsageError(error.format_message().replace(": Value error, ", ": "), remedy=remedy), as_json=as_json)


def main() -> NoReturn:
    """The program's entry point."""
    if sys.platform == "win32":
        sys.exit(f"{PROGRAM} does not run on Windows itself: install it in WSL (`wsl --install`), and run it there.")
    # A short run keeps nearly all of its 200,000 objects: garbage collection took a tenth of its time.
    gc.set_threshold(300_000, 50, 50)
    with keeping_compiled_code():
        code = run(sys.argv[1:])
    # Everything has been written and closed. Python would free each object, which takes an eighth of a short run, and
    # after an interruption it would wait for threads that wait for hosts. Another Ctrl-C, or the one that a shell sends
    # to the whole group, would end that wait with a traceback.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os._exit(code)
