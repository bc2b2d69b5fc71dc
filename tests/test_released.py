"""What earlier releases offer to programs still works. tests/released has a list for each."""

import importlib
import inspect
import re
from dataclasses import replace
from pathlib import Path

import pytest

from mlops_infra import aliases, core
from mlops_infra.phases import programs
from mlops_infra.testing.platform import FakePlatform, FakeWire
from released.surface import surface

RELEASES = sorted((Path(__file__).parent / "released").glob("*.txt"))
CHANGED = {
    "option mlops logs #1 required": "without it, the command takes the last run",
    "option mlops pull #1 required": "without it, the command takes the last run",
    "option logs #1 required": "it is optional",
    'default host.time_sync "timesyncd"': "the two releases disagree",
}


@pytest.fixture(scope="module")
def today():
    return surface()


def exists(line):
    module, path, keyword = re.fullmatch(r"python (.*):([\w.]+)(?:\((\w+)=\))?", line).groups()
    found = importlib.import_module(f"mlops_infra.{module}")
    name, _, member = path.partition(".")
    found = getattr(found, name, None)
    if found is None or not (member or keyword):
        return found is not None
    if member:
        return hasattr(found, member)
    return keyword in {*inspect.signature(found).parameters, *aliases.MEMBERS.get(found.__name__, ())}


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.stem)
def test_nothing_of_a_release_is_gone_or_has_another_default(release, today):
    missing = set(release.read_text().splitlines()) - today - CHANGED.keys()
    assert sorted(line for line in missing if not (line.startswith("python ") and exists(line))) == []


@pytest.mark.parametrize(("old", "new"), aliases.MODULES.items())
def test_a_moved_module_is_found_at_its_old_place(old, new):
    moved = importlib.import_module(new)
    name = moved.__all__[0]
    with pytest.warns(DeprecationWarning, match=f"use {new}.{name}"):
        assert getattr(importlib.import_module(old), name) is getattr(moved, name)


def test_renamed_values_work_and_warn():
    with pytest.warns(DeprecationWarning, match="use mlops_infra.phases.programs.install_phases"):
        from mlops_infra.phases.catalogue import phases_for
    assert phases_for is programs.install_phases
    with pytest.warns(DeprecationWarning, match="use mlops_infra.core.OperationStatus"):
        assert core.Standing is core.OperationStatus
    assert not hasattr(core, "Sitting")


def test_renamed_keywords_and_attributes_work_and_warn_the_caller():
    with pytest.warns(DeprecationWarning, match="needs_new_connection") as warnings:
        step = core.Step("firewall", "m1", knocks=True)
        assert step.knocks and step.needs_new_connection
        assert not replace(step, knocks=False).needs_new_connection
    assert warnings[0].filename == __file__
    with pytest.warns(DeprecationWarning, match="status"):
        operation = core.Operation("id", "title", frozenset(), standing=len, script=str)
    assert operation.status is len
    with pytest.warns(DeprecationWarning, match="observe_script"):
        assert FakeWire(FakePlatform()).look_script(None) == b""
