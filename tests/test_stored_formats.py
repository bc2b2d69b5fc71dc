"""The table in tests/stored/README.md has every commit that defines formats, and its tests exist."""

import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
TABLE = (TESTS / "stored/README.md").read_text()


def commits_in(text):
    return set(re.findall(r"^\| ([0-9a-f]{7,8})\b", text, re.MULTILINE))


def test_every_commit_has_its_rows():
    assert commits_in(TABLE) == commits_in((TESTS.parent / "CONTRIBUTING.md").read_text()) != set()


@pytest.mark.parametrize(("file", "name"), sorted(set(re.findall(r"`(\S+)::(\w+)`", TABLE))))
def test_a_named_test_exists(file, name):
    assert f"def {name}(" in (TESTS / file).read_text()
