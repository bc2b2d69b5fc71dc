"""Generates docs/reference/checks/ from the checks: `make docs`. A test finds outdated pages."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from pathlib import Path

from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.check import Check

__all__ = ["address_of", "pages", "write"]

_NOTE = "<!-- Generated from the checks by `make docs`: edit the checks instead. -->"


def pages() -> Mapping[str, str]:
    """File name → text: one page for each area, and README.md with the list of areas."""
    areas: dict[str, list[Check]] = {}
    for check in CHECKS:
        areas.setdefault(check.area, []).append(check)
    found = {_file_of(area): _page(area, checks) for area, checks in areas.items()}
    return {"README.md": _index(areas), **found}


def write(directory: Path) -> None:
    """Writes all pages, and deletes those of areas that no longer exist."""
    directory.mkdir(parents=True, exist_ok=True)
    wanted = pages()
    for old in directory.glob("*.md"):
        if old.name not in wanted:
            old.unlink()
    for name, text in wanted.items():
        (directory / name).write_text(text, "utf-8")


def address_of(check_id: str) -> str:
    """Returns the page and the anchor of a check, such as `etcd-checks.md#etcdquorum`."""
    area = check_id.partition(".")[0]
    return f"{_file_of(area)}#{check_id.replace('.', '')}"


def _file_of(area: str) -> str:
    # Without the suffix, `mlops docs backup` would name both a guide and this page.
    return f"{area}-checks.md"


def _index(areas: Mapping[str, list[Check]]) -> str:
    lines = [
        "# Checks of `mlops-infra doctor`",
        "",
        _NOTE,
        "",
        "`mlops-infra explain ID` describes one check, and `mlops-infra doctor --only ID` runs it together with those "
        "that can explain its findings.",
        "",
        "| area | checks |",
        "|---|---|",
    ]
    for area, checks in sorted(areas.items()):
        lines.append(f"| [{area}]({_file_of(area)}) | {_links(check.id for check in checks)} |")
    return "\n".join(lines) + "\n"


def _page(area: str, checks: list[Check]) -> str:
    lines = [f"# Checks of `doctor`: {area}", "", _NOTE, "", f"`mlops-infra doctor --only {area}` runs these checks."]
    for check in checks:
        lines += ["", *_section(check)]
    return "\n".join(lines) + "\n"


def _section(check: Check) -> list[str]:
    severity = "advice" if check.advice else check.severity.word
    scope = "each " + ", ".join(sorted(check.roles)) if check.scope == "host" else "the whole platform"
    lines = [
        f"## {check.id}",
        "",
        f"**{check.title}** {check.explanation}",
        "",
        f"- Severity: {severity}",
        f"- Checked on: {scope}",
    ]
    if check.depends_on:
        lines.append(f"- Can be caused by: {_links(check.depends_on)}")
    if consequences := [other.id for other in CHECKS if check.id in other.depends_on]:
        lines.append(f"- Can cause: {_links(consequences)}")
    return lines


def _links(ids: Iterable[str]) -> str:
    return ", ".join(f"[{check_id}]({address_of(check_id)})" for check_id in ids)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
