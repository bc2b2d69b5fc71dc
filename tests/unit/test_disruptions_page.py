"""The docs promise what the lab test of the same table checks."""

from pathlib import Path

from ml_events_table import EVENTS, TABLE

PAGE = Path(__file__).parents[2] / "docs/reference/disruptions.md"


def test_the_page_has_the_table_of_the_lab_test_and_explains_each_of_its_words():
    blocks = [block for block in PAGE.read_text().split("\n\n") if block.startswith("|")]
    table, legend = (
        [[cell.strip() for cell in row.split("|")[1:-1]] for row in block.splitlines()] for block in blocks
    )
    assert tuple(table[0][1:]) == EVENTS
    assert {row[0]: tuple(row[1:]) for row in table[2:]} == TABLE
    assert {row[0] for row in legend[2:]} == {cell for row in TABLE.values() for cell in row}
