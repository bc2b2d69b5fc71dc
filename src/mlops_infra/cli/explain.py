"""`explain`: a check of the doctor in words."""

from __future__ import annotations

import typer

from mlops_infra.cli import flow
from mlops_infra.cli.options import options_of

app = typer.Typer()


@app.command(epilog="Example:  mlops-infra explain etcd.quorum")
def explain(
    ctx: typer.Context,
    check: str = typer.Argument("", metavar="ID", help="The id of a check."),
) -> None:
    """Explain a check of `doctor`: what it tests and why it matters.

    Without an id it lists all checks. Connects to no host.
    """
    from mlops_infra.app.doctor.diagnose import explained
    from mlops_infra.doctor.catalogue import CHECKS
    from mlops_infra.terminal.console import table
    from mlops_infra.ui.doctor import explanation_text

    out = flow.output_of(options_of(ctx))
    if not check:
        out.text("\n".join(table([("CHECK", "QUESTION"), *((c.id, c.title) for c in CHECKS)], out.style)))
        out.answer({"checks": [{"id": c.id, "title": c.title, "severity": c.severity.word} for c in CHECKS]})
        return
    found = explained(check)
    out.text(explanation_text(found, CHECKS, out.style))
    out.answer(
        {
            "id": found.id,
            "title": found.title,
            "severity": found.severity.word,
            "explanation": found.explanation,
            "depends_on": list(found.depends_on),
            "advice": found.advice,
        }
    )
