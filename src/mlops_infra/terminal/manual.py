"""Shows the manual, for `mlops-infra docs` and `mlops docs`."""

from __future__ import annotations

import pydoc
import shutil
import sys

from mlops_infra.terminal.console import columns, is_terminal, printable, write, write_json
from mlops_infra.terminal.manual_pages import find_page, list_pages_in_reading_order

__all__ = ["show_manual"]


def show_manual(name: str, *, as_json: bool) -> None:
    """Shows the page with this name, or without a name the list of pages. Raises UsageError for an unknown one."""
    if name:
        page = find_page(name)
        text = page.text
        answer: object = {"page": page.name, "title": page.title, "file": str(page.file), "text": text}
    else:
        # `explain` lists the checks, and decisions/README the decisions. Here they would bury the guides.
        hidden = ("reference/checks/", "decisions/0")
        rows = [(page.name, page.title) for page in list_pages_in_reading_order() if not page.name.startswith(hidden)]
        text = "\n".join(columns([("PAGE", "TITLE"), *rows])) + "\n"
        answer = {"pages": [{"page": page, "title": title} for page, title in rows]}
    # The manual has no secrets, and masking what looks like one would break its examples.
    if as_json:
        write_json(sys.stdout, answer, redact=str)
    elif is_terminal(sys.stdout) and not _fits_the_screen(text):
        pydoc.pager(printable(text))
    else:
        write(sys.stdout, text, redact=str)


def _fits_the_screen(text: str) -> bool:
    screen = shutil.get_terminal_size()
    return sum(len(line) // screen.columns + 1 for line in text.splitlines()) < screen.lines
