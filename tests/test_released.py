"""What earlier releases offer to programs still works. tests/released has a list for each."""

import importlib
import inspect
import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from mlops_infra import aliases, core
from mlops_infra.model.defaults import ARRIVING
from mlops_infra.model.omitted import earlier_defaults
from mlops_infra.phases import programs
from mlops_infra.testing.platform import FakePlatform, FakeWire
from released.surface import surface

RELEASES = sorted((Path(__file__).parent / "released").glob("*.txt"))
ARRIVES = "a running platform gets the new default with its next `up`"
STAYS = "a running platform keeps it, and only a new one gets the new default"
CHANGED = {
    "default backup.schedule.enabled false": ARRIVES,
    "default backup.volumes.enabled false": ARRIVES,
    "default kubelet.protect_platform false": ARRIVES,
    "default monitoring.grafana.volume null": ARRIVES,
    "default security.firewall false": ARRIVES,
    "default containerd.max_open_files null": STAYS,
    'default ingress.controller "nginx"': STAYS,
    'default logging.store "none"': STAYS,
    "default ml.fair_between_people false": STAYS,
    "default ml.idle_gpus null": STAYS,
    "default ml.quotas_count_artifacts false": STAYS,
    "default monitoring.replicas 1": STAYS,
    'default network.backend "vxlan"': STAYS,
    "default security.encrypt_secrets false": STAYS,
    'default versions.alertmanager "0.28.1"': STAYS,
    'default versions.cloudnative_pg "1.30.2"': STAYS,
    'default versions.containerd "1.7.27"': STAYS,
    'default versions.distribution "3.1.2"': STAYS,
    'default versions.flannel "0.26.7"': STAYS,
    'default versions.fluentd "1.18"': STAYS,
    'default versions.grafana "11.2.0"': STAYS,
    'default versions.kube_state_metrics "2.13.0"': STAYS,
    'default versions.kubernetes "1.31.4"': STAYS,
    'default versions.local_path "0.0.30"': STAYS,
    'default versions.metallb "0.14.8"': STAYS,
    'default versions.metrics_server "0.7.2"': STAYS,
    'default versions.node_exporter "1.9.0"': STAYS,
    'default versions.prometheus "2.53.3"': STAYS,
    'default versions.traefik "3.7.13"': STAYS,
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


def test_a_running_platform_treats_each_changed_default_as_this_list_says():
    arriving = {f"default {one.key} {json.dumps(one.declined_by)}" for one in ARRIVING}
    kept = {f"default {key} {json.dumps(value)}" for key, value in earlier_defaults({}).items()} - arriving
    assert {line for line, reason in CHANGED.items() if reason == ARRIVES} <= arriving
    assert {line for line, reason in CHANGED.items() if reason == STAYS} <= kept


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
