"""The output of commands: results on standard output, everything else on standard error, secrets masked."""

from __future__ import annotations

import getpass
import sys
from typing import Any, TextIO

from mlops_infra.core import Secret
from mlops_infra.errors import UsageError
from mlops_infra.terminal.console import Style, printable, style_for, write, write_json
from mlops_infra.terminal.redact import Redactor

__all__ = ["Output"]


class Output:
    """`text` prints unless `as_json` is set, `answer` only if it is set."""

    def __init__(
        self, *, as_json: bool = False, verbose: int = 0, out: TextIO | None = None, err: TextIO | None = None
    ) -> None:
        self.as_json = as_json
        self.verbose = verbose
        self.out = out or sys.stdout
        self.err = err or sys.stderr
        self.redact = Redactor()

    @property
    def style(self) -> Style:
        return style_for(self.out)

    def text(self, text: str) -> None:
        """Prints a result as text on standard output."""
        if not self.as_json:
            write(self.out, f"{text}\n", self.redact)

    def answer(self, value: dict[str, Any]) -> None:
        """Prints the whole result as JSON on standard output."""
        if self.as_json:
            write_json(self.out, value, self.redact)

    def aside(self, text: str) -> None:
        """Prints a message that is not part of the result on standard error."""
        write(self.err, f"{text}\n", self.redact)

    def confirm(self, question: str, *, yes: bool, word: str = "") -> bool:
        """Whether the user agrees, by `--yes` or at the terminal. Raises UsageError without both.

        `word`: what has to be typed there instead of yes.
        """
        if yes:
            return True
        if not sys.stdin.isatty():
            raise UsageError(
                "This change must be confirmed, but there is no terminal",
                remedy="Add --yes to confirm in advance, or run the command in a terminal.",
            )
        write(self.err, f"{question} [{f'type {word}' if word else 'y/N'}] ", self.redact)
        line = sys.stdin.readline()
        if not line:  # Ctrl-D leaves the cursor behind the question.
            write(self.err, "\n")
        answer = line.strip()
        return answer == word if word else answer.lower() in ("y", "yes")

    def ask_secret(self, question: str) -> Secret:
        """Reads a secret from the terminal without echo. Raises UsageError if there is no terminal."""
        if not sys.stdin.isatty():
            raise UsageError(
                f"{question}: needed, but there is no terminal to enter it",
                remedy="Set `ssh.sudo_password` in cluster.yaml (from a file or an environment variable).",
            )
        secret = Secret(getpass.getpass(printable(f"{question}: "), stream=self.err))
        self.redact.learn(secret)
        return secret
