"""The person at the terminal, as use cases know them: sees values, confirms, follows progress."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any

from mlops_infra.app.foreign_losses import Loss
from mlops_infra.core import Emit, Phase, Secret
from mlops_infra.errors import Declined, InfraError, UsageError
from mlops_infra.terminal.console import Style
from mlops_infra.terminal.errors import show as show_error
from mlops_infra.ui.output import Output

__all__ = ["Terminal", "View", "as_note", "as_text", "silent"]

View = Callable[[Output, Any], None]
"""Prints one value."""


def as_text(text: Callable[[Any, Style], str]) -> View:
    """A view that prints what `text` makes of the value."""
    return lambda out, value: out.text(text(value, out.style))


def as_note(text: Callable[[Any, Style], str]) -> View:
    """The same on standard error: not part of the answer."""
    return lambda out, value: out.aside(text(value, out.style))


def silent(out: Output, value: object) -> None:
    """A view for a plan that only repeats the command line."""


class Terminal:
    """`app.change.Person` on a real terminal. `views`: how each type of value is printed; errors have their own
    view."""

    def __init__(
        self, out: Output, views: Mapping[type, View], *, yes: bool = False, allows_loss: bool = False
    ) -> None:
        self.out = out
        self.agreed_before = yes
        self.accepted_losses: set[Loss] = set()
        self._allows_loss = allows_loss
        self._views = {InfraError: lambda _, error: show_error(error), **views}

    def show(self, value: object) -> None:
        """Raises TypeError for a type without a view: the command forgot to choose one."""
        for kind in type(value).__mro__:
            if kind in self._views:
                self._views[kind](self.out, value)
                return
        raise TypeError(f"no view for {type(value).__name__}")

    def note(self, text: str) -> None:
        self.out.aside(text)

    def confirm(self, question: str, word: str = "") -> None:
        if not self.out.confirm(question, yes=self.agreed_before, word=word):
            raise Declined

    def accepts_loss(self, details: str) -> bool:
        brief = "This would disturb work that does not belong to the platform"
        if self._allows_loss:
            self.note(f"warning: this disturbs work that does not belong to the platform:\n{details}")
            return True
        if not sys.stdin.isatty():
            remedy = "Wait until that work has ended, confirm this in a terminal, or add --allow-foreign-work-loss."
            raise UsageError(brief, details=details, remedy=remedy)
        self.note(f"{brief}:\n{details}")
        return self.out.confirm("Allow this command to disturb that work?", yes=False)

    def ask_secret(self, question: str) -> Secret:
        return self.out.ask_secret(question)

    def progress(self, phases: Iterable[Phase]) -> AbstractContextManager[Emit]:
        from mlops_infra.ui.progress import Progress

        return Progress(tuple(phases), self.out.err, verbose=self.out.verbose)
