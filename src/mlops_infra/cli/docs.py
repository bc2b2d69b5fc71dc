"""`docs`: the manual, also for an installation without the checkout."""

from __future__ import annotations

import sys

import typer

from mlops_infra.cli.options import options_of

app = typer.Typer()


@app.command(epilog="Examples:  mlops-infra docs gpu  |  mlops-infra docs docs/how-to/backup.md")
def docs(
    ctx: typer.Context,
    name: str = typer.Argument("", metavar="PAGE", help="A page's name, or its path from a message or an alert."),
) -> None:
    """Print a page of the manual, or list the pages.

    The manual is installed with mlops-infra. Connects to no host.
    """
    from mlops_infra.render.manual import find_page, list_pages
    from mlops_infra.ui.console import table, write, write_json
    from mlops_infra.ui.output import Output

    out = Output(as_json=options_of(ctx).json)
    if not name:
        # `explain` lists the checks, and decisions/README the decisions. Here they would bury the guides.
        rows = [
            (page.name, page.title)
            for page in list_pages()
            if not page.name.startswith(("reference/checks/", "decisions/0"))
        ]
        out.text("\n".join(table([("PAGE", "TITLE"), *rows], out.style)))
        out.answer({"pages": [{"page": page, "title": title} for page, title in rows]})
        return
    page = find_page(name)
    # The manual has no secrets, and masking what looks like one would break its examples.
    if out.as_json:
        answer = {"page": page.name, "title": page.title, "file": str(page.file), "text": page.text}
        write_json(sys.stdout, answer, redact=str)
    else:
        write(sys.stdout, page.text, redact=str)
