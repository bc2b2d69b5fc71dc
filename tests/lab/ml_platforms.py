"""The platforms that the tests of the ML services share. A file uses at most one, and leaves it as it found it.

`python tests/lab/ml_platforms.py NAME FOLDER` writes a platform's cluster.yaml, for a lab that is to keep running.
"""

import shutil
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from failure_site import configure
from gated_hub import write_certificate
from ml_site import BRIDGE, CLUSTER, HOSTS, RECOVERS_QUICKLY, ml_platform
from webhook import PORT
from workbench_site import WITH_GPUS, Member

from reference_platform import pinned_text

SHARED = ("one_node", "team_node", "three_workers")
"""The names of the fixtures, and of their settings."""

NODE = "master-1"
ONE_NODE = {
    # The load balancer is no node and costs little. Stopping it cuts a user off from the API.
    "hosts": {"masters": [{**HOSTS["masters"][0], "taints": [], "gpu": "nvidia"}], "workers": None},
    "compact": True,
    "workbench": {"enabled": True},
}
"""The changes to ml_cluster.yaml for a single node. It has two GPUs, and CPUs for three runs without --cpus."""
_TEAMS = ("vision", "speech")
_SETTINGS = {
    "one_node": ONE_NODE | {"ml": {"registry": False}},
    "team_node": {
        **ONE_NODE,
        "ml": {"registry": False, "shared": {"path": "/mnt/ml"}},
        "teams": [{"name": team, "gpus": 1} for team in _TEAMS],
        "monitoring": {
            "enabled": True,
            "receivers": [
                {"name": team, "team": team, "webhook": {"url": f"http://{BRIDGE}:{PORT}/{team}"}} for team in _TEAMS
            ],
        },
        "workbench": {"enabled": True, "ca_file": "hub.crt"},
    },
    "three_workers": {
        "hosts": {"workers": WITH_GPUS},
        "kubelet": RECOVERS_QUICKLY,
        "ml": {"quotas_count_artifacts": True},
        "teams": [{"name": "small", "storage": "64Mi"}],
        "workbench": {"enabled": True},
    },
}


def write_platform(name, config):
    shutil.copyfile(CLUSTER, config)
    configure(config, backup={"nowhere": True})
    configure(config, **_SETTINGS[name])
    config.write_text(pinned_text(config.read_text()))
    if "ca_file" in _SETTINGS[name]["workbench"]:
        write_certificate(config.parent, BRIDGE)


def _platform(name, tmp_path_factory):
    return ml_platform(tmp_path_factory.mktemp(name), write=lambda lab: write_platform(name, lab.config))


@pytest.fixture(scope="session")
def one_node(tmp_path_factory, can_have_a_lab):
    """A single node without teams and without monitoring."""
    with _platform("one_node", tmp_path_factory) as lab:
        yield lab


@pytest.fixture(scope="session")
def team_node(tmp_path_factory, can_have_a_lab):
    """A single node with monitoring, /shared, and two teams with one guaranteed GPU each."""
    with _platform("team_node", tmp_path_factory) as lab:
        yield lab


@pytest.fixture(scope="session")
def three_workers(tmp_path_factory, can_have_a_lab):
    """Three instances of each store, and two workers with two GPUs each: for lost nodes, drains and `--nodes`."""
    with _platform("three_workers", tmp_path_factory) as lab:
        yield lab


@pytest.fixture(scope="module")
def logged_in(lab):
    """An operator on the file's `lab`. A file about a team replaces her with a member."""
    return Member.logged_in(lab, "ada")


@pytest.fixture
def ada(logged_in, tmp_path):
    """That person with an empty project. All runs are deleted after the test."""
    yield replace(logged_in, folder=tmp_path)
    delete_runs(logged_in.lab)


def delete_runs(lab):
    """Returns when their pods have ended, because the next test needs their CPUs and GPUs."""
    lab.kubectl("delete jobs -A -l mlops/id --cascade=foreground")


if __name__ == "__main__":
    write_platform(sys.argv[1], Path(sys.argv[2], "cluster.yaml"))
