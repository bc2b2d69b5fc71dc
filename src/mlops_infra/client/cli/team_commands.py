"""The commands for what a team sets up together: `mlops secret` and `mlops webhook`."""

from __future__ import annotations

import sys
from dataclasses import asdict
from typing import Literal

import typer

from mlops_infra.client.cli import options as shared
from mlops_infra.client.cli.screen import Screen, table_text
from mlops_infra.errors import UsageError

app = typer.Typer()
_TAKES_MORE = {"allow_extra_args": True, "ignore_unknown_options": True}
"""The parser's own refusal would repeat a value that was typed by mistake."""
_MOST_READ = 2**20


@app.command(context_settings=_TAKES_MORE)
def secret(
    context: typer.Context,
    action: Literal["set", "list", "remove"] = typer.Argument("list", metavar="set | list | remove"),
    name: str = typer.Argument("", metavar="NAME", help="The name of the variable."),
    in_use: bool = typer.Option(False, "--in-use", help="Remove it although a schedule will fail without it."),
    as_json: bool = shared.JSON,
) -> None:
    """Store a secret for the team, which `--secret NAME` takes unless the shell has it.

    The value is asked for, or read from standard input. No command prints it.

    \b
    Examples:  mlops secret set DB_TOKEN
               mlops secret set SIGNING_KEY <key.pem
    """
    from mlops_infra.client.team.secrets import check_name

    _check_words(context, action, name)
    if in_use and action != "remove":
        raise UsageError("--in-use is for `mlops secret remove`")
    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    if action == "set":
        check_name(name)
        client.set_secret(name, _read_value(f"The value of {name}", screen))
    elif action == "remove":
        client.remove_secret(name, in_use=in_use)
        screen.say(f"the secret {name} is removed")
    stored = client.secrets()
    rows = [("SECRET", "SET BY", "ON"), *((one.name, one.person, one.time[:10]) for one in stored)]
    screen.answer({"secrets": list(map(asdict, stored))}, table_text(rows) or "The team has no secrets.")


@app.command(context_settings=_TAKES_MORE)
def webhook(
    context: typer.Context,
    action: Literal["set", "test", "list", "remove"] = typer.Argument("list", metavar="set | test | list | remove"),
    name: str = typer.Argument("", metavar="NAME", help="A name of your choice, such as slack."),
    as_json: bool = shared.JSON,
) -> None:
    """Choose where the team hears of failed schedules, rejected releases, rollbacks and endpoints that are down.

    The URL is asked for, or read from standard input. `set` and `test` send a test message.

    Example:  mlops webhook set slack
    """
    from mlops_infra.client.team.webhooks import check_name

    _check_words(context, action, name)
    screen = Screen(as_json=as_json)
    client = shared.client(screen)
    if action == "set":
        check_name(name)
        client.set_webhook(name, _read_value(f"The URL of {name}", screen))
    elif action == "test":
        client.test_webhook(name)
    elif action == "remove":
        client.remove_webhook(name)
        screen.say(f"the webhook {name} is removed")
    if action in ("set", "test"):
        screen.answer({"name": name}, f"The webhook {name} has taken the test message.")
        return
    stored = client.webhooks()
    rows = [("WEBHOOK", "HOST", "SET BY", "ON", "PROBLEM")]
    rows += ((one.name, one.host, one.person, one.time[:10], one.problem) for one in stored)
    screen.answer({"webhooks": list(map(asdict, stored))}, table_text(rows) or "The team has no webhooks.")


def _check_words(context: typer.Context, action: str, name: str) -> None:
    if context.args:
        remedy = "A value is asked for, or read from standard input, so that it is not in the shell's history."
        raise UsageError(f"`{context.command_path} {action}` takes only a name", remedy=remedy)
    if action == "list" and name:
        raise UsageError(f"`{context.command_path} list` takes no name")
    if action != "list" and not name:
        raise UsageError("The name is missing", remedy=f"{context.command_path} {action} NAME")


def _read_value(what: str, screen: Screen) -> str:
    """Returns what is typed or piped. A single line loses the spaces around it, and a file of several stays whole."""
    from getpass import getpass

    from mlops_infra.client.base.team_values import LARGEST_VARIABLE
    from mlops_infra.client.project.decoding import decode
    from mlops_infra.common.sizes import size_text

    if sys.stdin.isatty():
        try:
            text = getpass(f"{what} (one line, not shown): ")
        except EOFError:
            return ""
    else:
        content = sys.stdin.buffer.read(_MOST_READ + 1)
        if len(content) > _MOST_READ:
            remedy = "Give only the secret itself, and put large files into S3."
            raise UsageError(f"{what} has more than {size_text(LARGEST_VARIABLE)}", remedy=remedy)
        text = decode(content, "Standard input")
    value = text.strip()
    if "\n" in value:
        return text
    if value != text.rstrip("\n"):
        # Windows' `echo` and pasting add them, and no command can show a stored value.
        screen.say("the spaces around the value are removed")
    return value
