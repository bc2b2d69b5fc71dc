"""The table of roles in docs/how-to/access.md."""

import re
from pathlib import Path

PAGE = Path(__file__).parents[1] / "docs/how-to/access.md"
WITHOUT_RIGHTS = ("revoked", "expired", "no login", "pod")
"""The page says in a sentence that these may do nothing, so they have no column there."""


def column(title):
    """The cells of a column by action, with those that the page gives in a sentence or in its list."""
    if title in WITHOUT_RIGHTS:
        return dict.fromkeys(column("viewer"), "no")
    paragraphs = PAGE.read_text().split("\n\n")
    (lines,) = (text.splitlines() for text in paragraphs if text.startswith("| Where | Action |"))
    head, *rows = ([cell.strip() for cell in line.split("|")] for line in lines if line.startswith("| "))
    cells = {row[head.index("Action")]: row[head.index(title)] for row in rows}
    in_another_team = {
        action.replace("`speech`", "`vision`"): "no" if title.endswith("`speech`") else cell
        for action, cell in cells.items()
        if action.endswith("`speech`")
    }
    listed = paragraphs[paragraphs.index("No role of the table may do these:") + 1]
    forbidden = {
        action: place if title == "Where" else "no"
        for place, actions in re.findall(r"(?m)^- (\w+): (.*)\.$", listed)
        for action in actions.split("; ")
    }
    return cells | in_another_team | forbidden


def column_without_teams(title):
    """The cells of a viewer or an operator on a platform without teams."""
    cells = {action: cell for action, cell in column(title).items() if not action.endswith(("`speech`", "`vision`"))}
    return cells | {"list the pods of all namespaces": "yes"}
