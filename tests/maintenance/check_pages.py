"""Generates docs/reference/checks/ from the checks: `make docs`. A test finds outdated pages."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path

from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.check import Check

__all__ = ["pages", "write"]

_NOTE = "<!-- Generated from the checks by `make docs`: edit the checks instead. -->"


def pages() -> Mapping[str, str]:
    """File name → text: one page for each check, and README.md with the list."""
    found = {f"{check.id}.md": _page(check) for check in CHECKS}
    return {"README.md": _index(), **found}


def write(directory: Path) -> None:
    """Writes all pages, and deletes those of checks that no longer exist."""
    directory.mkdir(parents=True, exist_ok=True)
    wanted = pages()
    for old in directory.glob("*.md"):
        if old.name not in wanted:
            old.unlink()
    for name, text in wanted.items():
        (directory / name).write_text(text, "utf-8")


def _index() -> str:
    lines = [
        "# Checks of `mlops-infra doctor`",
        "",
        _NOTE,
        "",
        "Ordered by cause: a check comes after those that can explain its findings. `mlops-infra explain ID` prints "
        "the same text as a page.",
        "",
        "| Check | Question | Severity |",
        "|---|---|---|",
    ]
    lines += [f"| [{c.id}]({c.id}.md) | {c.title} | {_severity(c)} |" for c in CHECKS]
    return "\n".join(lines) + "\n"


def _page(check: Check) -> str:
    explains = [c.id for c in CHECKS if check.id in c.depends_on]
    scope = "each " + ", ".join(sorted(check.roles)) if check.scope == "host" else "the whole platform"
    lines = [
        f"# {check.id}",
        "",
        _NOTE,
        "",
        check.title,
        "",
        check.explanation,
        "",
        f"- Severity: {_severity(check)}",
        f"- Checked on: {scope}",
    ]
    lines += [f"- Can be caused by: {_links(check.depends_on)}"] if check.depends_on else []
    lines += [f"- Can cause: {_links(explains)}"] if explains else []
    lines += ["", f"`mlops-infra doctor --only {check.id}` runs this check and those that can explain it."]

    return "\n".join(lines) + "\n"


def _severity(check: Check) -> str:
    return "advice" if check.advice else check.severity.word


def _links(ids: tuple[str, ...] | list[str]) -> str:
    return ", ".join(f"[{i}]({i}.md)" for i in ids)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
