"""docs/reference/checks/ matches the checks."""

from __future__ import annotations

from pathlib import Path

from maintenance.check_pages import address_of, pages, write
from mlops_infra.doctor.catalogue import CHECKS

CHECKED = Path(__file__).resolve().parents[3] / "docs" / "reference" / "checks"


def test_the_pages_of_the_checks_are_current() -> None:
    there = {p.name: p.read_text() for p in CHECKED.glob("*.md")}
    assert there == dict(pages()), "run `make docs`"


def test_each_check_is_explained_on_the_page_of_its_area() -> None:
    written = pages()
    assert len(written) == len({check.area for check in CHECKS}) + 1
    for check in CHECKS:
        page = written[address_of(check.id).partition("#")[0]]
        assert f"## {check.id}\n\n**{check.title}** {check.explanation}\n" in page


def test_the_page_of_a_removed_area_is_deleted(tmp_path: Path) -> None:
    (tmp_path / "old-checks.md").write_text("x")
    write(tmp_path)
    assert {p.name for p in tmp_path.iterdir()} == set(pages())
