"""The entry point of `mlops`: every failure becomes a message and an exit code."""

from __future__ import annotations

import contextlib
import gc
import os
import sys
from itertools import takewhile
from typing import Any, NoReturn

import typer

from mlops_infra import __version__
from mlops_infra.client.cli.commands import command_line
from mlops_infra.errors import Declined, ExitCode, InfraError, UsageError
from mlops_infra.terminal.console import write


def run(arguments: list[str]) -> int:
    if arguments == ["--version"]:
        write(sys.stdout, f"mlops {__version__}\n")
        return ExitCode.DONE
    if not arguments:
        arguments = ["--help"]
    elif arguments[0] == "--json":
        # As with `mlops-infra`, it may come before the command.
        arguments = [*arguments[1:2], "--json", *arguments[2:]]
    command = command_line()
    _give_flags_a_default(command)
    if "_MLOPS_COMPLETE" in os.environ:
        command.main([], "mlops")  # The shell asks what can follow, and this ends the process.
    try:
        with command.make_context("mlops", list(arguments)) as context:
            return command.invoke(context) or ExitCode.DONE
    except typer.Exit as end:
        return end.exit_code
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except (Declined, BrokenPipeError):
        return ExitCode.FAILED
    except Exception as error:
        from mlops_infra.terminal.errors import show

        known = _explained(error)
        show(known, as_json="--json" in takewhile(lambda word: word != "--", arguments))
        return known.exit_code


def _give_flags_a_default(group: Any) -> None:
    """Typer's own flags have the default None. To validate that it would import pydantic: a fifth of `ps`."""
    context = typer.Context(group, **group.context_settings)
    help_flags = [command.get_help_option(context) for command in (group, *group.commands.values())]
    for flag in (*group.params, *help_flags):
        flag.default = False


def _explained(error: Exception) -> InfraError:
    from mlops_infra.client.base.failures import explained
    from mlops_infra.terminal.errors import unexpected

    if isinstance(error, InfraError):
        return error
    if isinstance(error, typer.TyperException):
        where = getattr(getattr(error, "ctx", None), "command_path", "mlops")
        return UsageError(error.format_message(), remedy=f"`{where} --help` shows its usage.")
    return explained(error) or unexpected(error)


def main() -> NoReturn:
    gc.set_threshold(100_000, 50, 50)
    # httpx would load its own command line, with rich, which takes long. It works without.
    sys.modules["httpx._main"] = None  # type: ignore[assignment]
    code = run(sys.argv[1:])
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    # Open connections and their threads would only delay the end.
    os._exit(code)
