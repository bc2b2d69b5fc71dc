"""New code writes `if`, and neither multiplies by a boolean nor loops over `X if condition else ()`."""

from pathlib import Path

import pytest

from plain_code import tricks_in

ROOT = Path(__file__).resolve().parent.parent
OLDER = {name: int(count) for count, name in map(str.split, (ROOT / "tests/plain_code.txt").read_text().splitlines())}
"""The number of tricks in each file that had some before this check."""


@pytest.mark.parametrize(
    "line",
    [
        '"s" * (count != 1)',
        '["-t"] * is_terminal',
        '("queue",) * cluster.ml.queue',
        'bool(rank) * f"-{rank}"',
        '"a" * (not b)',
        "for url in () if is_elsewhere else urls: pass",
        "[row for row in (rows if day else [])]",
    ],
)
def test_a_trick_is_found(line):
    assert len(list(tricks_in(line))) == 1


@pytest.mark.parametrize("line", ['"-" * width', "[0] * len(rows)", "2 * host.cores", "for x in a if b else [a]: pass"])
def test_plain_code_is_left_alone(line):
    assert list(tricks_in(line)) == []


def test_no_file_has_more_tricks_than_before_this_check():
    found = []
    for folder in ("src", "tests", "bench"):
        for file in (ROOT / folder).rglob("*.py"):
            name, tricks = file.relative_to(ROOT).as_posix(), sorted(tricks_in(file.read_text("utf-8")))
            if len(tricks) > OLDER.get(name, 0):
                found += (f"{name}:{line}: {trick}" for line, trick in tricks)
    assert found == [], "Write `if` instead."


def test_the_list_of_older_files_names_only_present_ones():
    assert [name for name in OLDER if not (ROOT / name).exists()] == []
