"""A node keeps the containerd of its distribution, and that version says nothing about the other nodes."""

import pytest
from world import CONFIG as WORLD
from world import without

from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.running import as_running
from mlops_infra.app.site.context import open_site
from mlops_infra.core import ABSENT, Facts, Package, PackageFact
from mlops_infra.engine.observation import Observation
from mlops_infra.kube.probes import NODES
from mlops_infra.phases.host.runtime import runtime_phase
from mlops_infra.phases.preflight.release import judge_releases

CONFIG = """\
name: c
ssh: {user: ops}
hosts: {masters: [{name: m1, address: 10.0.0.11}]}
versions: {kubernetes: 1.36.8, containerd: 2.3.6}
"""
OF_UBUNTU = Facts({Package("containerd"): PackageFact("1.7.28-0ubuntu1~24.04.1", held=False)})


def site(tmp_path):
    (tmp_path / "cluster.yaml").write_text(CONFIG)
    return open_site(tmp_path / "cluster.yaml")


def test_up_does_not_install_another(tmp_path):
    context = site(tmp_path)
    (step,) = runtime_phase(context.cluster, phase_context(context)).steps
    (packages,) = (one for one in step.resources if one.id == "packages:containerd")
    assert packages.diff(OF_UBUNTU) is None
    assert packages.diff(Facts({Package("containerd"): ABSENT})) is not None


def test_its_version_is_no_pending_upgrade(tmp_path):
    node = {"metadata": {"name": "m1"}, "status": {"nodeInfo": {"containerRuntimeVersion": "containerd://1.7.28"}}}
    context, findings, _ = as_running(site(tmp_path), Observation({"m1": OF_UBUNTU}, api=Facts({NODES: [node]})))
    assert (context.cluster.versions.containerd, findings) == ("2.3.6", ())


def test_an_upgrade_is_refused_before_the_release_that_needs_a_newer_one(tmp_path):
    last, beyond = (site(tmp_path).with_version("kubernetes", version).cluster for version in ("1.37.3", "1.38.0"))

    def severities(path, later):
        return [one.severity for one in judge_releases(path, later, {"m1": OF_UBUNTU}) if "too old" in one.brief]

    assert severities([last], []) == []
    assert severities([last], [beyond]) == ["warn"]
    assert severities([last, beyond], []) == ["refuse"]


def test_a_node_that_was_not_observed_does_not_count(tmp_path):
    info = {"nodeInfo": {"containerRuntimeVersion": "containerd://1.7.28"}}
    api = Facts({NODES: [{"metadata": {"name": name}, "status": info} for name in ("m1", "dead")]})
    context, findings, _ = as_running(site(tmp_path), Observation({"m1": OF_UBUNTU}, api=api))
    assert (context.cluster.versions.containerd, findings) == ("2.3.6", ())


@pytest.mark.parametrize("of_ubuntu", [True, False])
def test_nodes_outside_of_a_limit_are_asked_whose_containerd_they_have(make_world, of_ubuntu):
    world = make_world(without(WORLD, "m2", "m3"))
    for name, node in world.nodes.items():
        node["status"]["nodeInfo"]["containerRuntimeVersion"] = "containerd://1.7.20"
        if of_ubuntu or name == "m1":
            world.hosts[name].answers[Package("containerd")] = PackageFact("1.7.20-0ubuntu1", held=False)
    with open_platform(Request(world.config, limit=("m1",))) as platform:
        assert (platform.plan().platform.cluster.versions.containerd == "1.7.20") != of_ubuntu
