"""Command groups for one part of the platform: `apply` is `up` limited to its phases and what these need."""

from __future__ import annotations

import re

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.allow import Allowed, allowing
from mlops_infra.cli.flow import Part
from mlops_infra.cli.options import options_of

__all__ = ["group"]


def group(title: str, part: Part, *, has_status: bool = True) -> typer.Typer:
    """A command group with `apply`, and with `status` unless the group has its own."""
    commands = typer.Typer(help=f"{title}.")
    phases = ", ".join(sorted(part.phases))
    short = re.split("[:,]", title)[0]

    @commands.command(
        help=f"Install or update: {short}.\n\nThis is `up`, limited to these phases and what they need: {phases}."
    )
    @allowing(without=("adopt", "replace", "drop_recipient"))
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
