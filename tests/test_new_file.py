"""What `init` writes is what `make demo-ml` shows, and what has passed in the lab."""

import json
from pathlib import Path

import pytest

from init_versions import RECORD, versions_of
from mlops_infra.app.init.answers import NOWHERE, Answers, NewHost
from mlops_infra.app.init.new_config import write_cluster_file
from mlops_infra.builds.prebuilt import CONDA_GARAGE
from mlops_infra.model.load import load_cluster

DEMO = Path(__file__).parents[1] / "examples/five-hosts/cluster.yaml"
ONE_SERVER = Path(__file__).parents[1] / "examples/train-and-serve/cluster.yaml"


@pytest.fixture
def new_file(tmp_path):
    demo = load_cluster(DEMO).cluster
    hosts = {role: [NewHost(one.name, one.address) for one in listed] for role, listed in demo.hosts}
    answers = Answers(demo.name, demo.ssh.user, ml=demo.ingress.domain, pool=demo.metallb.pool[0], **hosts)
    answers.backup_to = NOWHERE
    write_cluster_file(tmp_path / "cluster.yaml", answers)
    return tmp_path / "cluster.yaml"


def test_the_demo_differs_only_in_what_takes_long_to_compile(new_file):
    ready_made = {"versions": {"kubernetes", "prometheus", "alertmanager", "node_exporter"}}
    demo, new = (load_cluster(file).cluster.model_dump(exclude=ready_made) for file in (DEMO, new_file))
    assert demo == new


def test_the_demo_of_one_server_only_leaves_parts_out(tmp_path):
    demo = load_cluster(ONE_SERVER).cluster
    masters = [NewHost(one.name, one.address) for one in demo.hosts.masters]
    gpus = [one.name for one in masters]
    answers = Answers(demo.name, demo.ssh.user, masters, ml=demo.ingress.domain, gpus=gpus, store_size=demo.ml.volume)
    answers.backup_to = NOWHERE
    write_cluster_file(tmp_path / "cluster.yaml", answers)
    new = load_cluster(tmp_path / "cluster.yaml").cluster
    left_out = {"versions": True, "monitoring": True, "metrics": True, "logging": True}
    left_out["ml"] = {"registry"}
    assert demo.model_dump(exclude=left_out) == new.model_dump(exclude=left_out)
    assert versions_of(demo).items() - versions_of(new).items() == {("kubernetes", "1.34.3")}


def test_its_versions_have_passed_in_the_lab(new_file):
    cluster = load_cluster(new_file).cluster
    recorded = json.loads(RECORD.read_text())
    if recorded["garage"] == CONDA_GARAGE:  # a lab without the public registries takes this one ready-made
        recorded["garage"] = cluster.versions.garage
    assert versions_of(cluster).items() <= recorded.items(), "run `make test-init`, which records them"
