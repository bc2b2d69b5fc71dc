"""Each lab and VM file says what it covers, and no part of the source is left without a file."""

import ast

import pytest

from record.fingerprints import PACKAGE, covered_files
from record.passes import ROOT, recorded_files


def covers_of(file):
    """Returns the arguments of the file's marks `covers`."""
    calls = [node for node in ast.walk(ast.parse((ROOT / file).read_text())) if isinstance(node, ast.Call)]
    marks = [call for call in calls if isinstance(call.func, ast.Attribute) and call.func.attr == "covers"]
    return [ast.literal_eval(argument) for mark in marks for argument in mark.args]


@pytest.mark.parametrize("file", recorded_files())
def test_a_file_covers_something_that_exists(file):
    assert covered_files(ROOT, covers_of(file))


def test_a_change_to_any_source_file_makes_a_lab_test_run():
    covered = covered_files(ROOT, {name for file in recorded_files() for name in covers_of(file)})
    uncovered = covered_files(ROOT, [PACKAGE, "templates"]) - covered
    assert (
        sorted(str(file.relative_to(ROOT)) for file in uncovered if file.name not in ("__init__.py", "py.typed")) == []
    )
