"""What a release offers to programs still works. tests/released has its list."""

import importlib
import inspect
import json
import re
from pathlib import Path

import pytest

from mlops_infra.model.defaults import ARRIVING
from mlops_infra.model.omitted import earlier_defaults
from released.surface import surface

RELEASES = sorted((Path(__file__).parent / "released").glob("*.txt"))
ARRIVES = "a running platform gets the new default with its next `up`"
STAYS = "a running platform keeps it, and only a new one gets the new default"
CHANGED = {"default lb.ingress.proxy_protocol false": ARRIVES}
"""The lines of the list that are no longer true, each with its reason."""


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
    return keyword in inspect.signature(found).parameters


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.stem)
def test_nothing_of_a_release_is_gone_or_has_another_default(release, today):
    missing = set(release.read_text().splitlines()) - today - CHANGED.keys()
    assert sorted(line for line in missing if not (line.startswith("python ") and exists(line))) == []


def test_a_running_platform_treats_each_changed_default_as_this_list_says():
    arriving = {f"default {one.key} {json.dumps(one.declined_by)}" for one in ARRIVING}
    kept = {f"default {key} {json.dumps(value)}" for key, value in earlier_defaults({}).items()} - arriving
    assert {line for line, reason in CHANGED.items() if reason == ARRIVES} <= arriving
    assert {line for line, reason in CHANGED.items() if reason == STAYS} <= kept
