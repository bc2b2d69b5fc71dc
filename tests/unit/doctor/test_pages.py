"""docs/reference/checks/ matches the checks."""

from __future__ import annotations

from pathlib import Path

from maintenance.check_pages import pages, write

CHECKED = Path(__file__).resolve().parents[3] / "docs" / "reference" / "checks"


def test_the_pages_of_the_checks_are_current() -> None:
    there = {p.name: p.read_text() for p in CHECKED.glob("*.md")}
    assert there == dict(pages()), "run `make docs`"


def test_the_page_of_a_removed_check_is_deleted(tmp_path: Path) -> None:
    (tmp_path / "old.thing.md").write_text("x")
    write(tmp_path)
    assert {p.name for p in tmp_path.iterdir()} == set(pages())
