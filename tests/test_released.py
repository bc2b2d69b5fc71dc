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
    "python core:Operation.standing": "it was a deprecated name of `status`",
    "python core:OperationStatus.underway": "it was a deprecated name of `in_progress`",
    "python core:Step.knocks": "it was a deprecated name of `needs_new_connection`",
    "python testing.platform:FakeWire.look_script": "it was a deprecated name of `observe_script`",
    "python testing.platform:FakeWire.read_look": "it was a deprecated name of `read_observation`",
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
