"""Command groups for one part of the platform: `apply` is `up` limited to its phases and what these need."""

from __future__ import annotations

import re

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.allow import WHOLE_PLATFORM, Allowed, allowing
from mlops_infra.cli.main import COMMANDS
from mlops_infra.cli.options import options_of
from mlops_infra.cli.parts import PARTS

__all__ = ["group"]


def group(name: str, *, has_status: bool = False) -> typer.Typer:
    """The command group of a part, with `apply`. `has_status` adds a `status` that shows its hosts."""
    title, part = COMMANDS[name].help.removesuffix("."), PARTS[name]
    commands = typer.Typer(help=f"{title}.")
    phases = ", ".join(sorted(part.phases))
    short = re.split("[:,]", title)[0]

    @commands.command(
        help=f"Install or update: {short}.\n\nThis is `up --only {name}`: these phases and what they need: {phases}."
    )
    @allowing(without=WHOLE_PLATFORM)
    def apply(ctx: typer.Context, *, allowed: Allowed) -> int:
        return flow.converge(options_of(ctx), part=part, **allowed)

    if has_status:

        @commands.command()
        def status(ctx: typer.Context) -> int:
            """Show the current state. Changes nothing."""
            return flow.status(options_of(ctx), part=part)

    @commands.callback()
    def _group() -> None:
        """Keeps the group a group, even with a single command."""

    return commands
