"""A platform that runs an earlier default of containerd is not downgraded."""

import pytest

from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.running import as_running
from mlops_infra.app.site.context import open_site
from mlops_infra.app.upgrade import apply as upgrade
from mlops_infra.core import Facts, PackageFact
from mlops_infra.engine.observation import Observation
from mlops_infra.phases.running_versions import CONTAINERD

CONFIG = "name: c\nssh: {user: ops}\nhosts: {masters: [{name: m1, address: 10.0.0.11}]}\n"


def opened(tmp_path, named, installed):
    config = tmp_path / "cluster.yaml"
    config.write_text(CONFIG + f"versions: {{kubernetes: 1.36.8, {named}}}\n")
    seen = Observation({"m1": Facts({CONTAINERD: PackageFact(f"{installed}-1~debian.13~trixie", held=True)})})
    return Platform(open_site(config), Request(config), None), seen


@pytest.mark.parametrize(
    ("named", "installed", "planned"),
    [("", "2.3.8", "2.3.8"), ("", "2.3.6", "2.3.6"), ("", "2.4.2", "2.3.6"), ("containerd: 2.3.6", "2.3.8", "2.3.6")],
)
def test_up_keeps_it_unless_the_file_names_another(tmp_path, named, installed, planned):
    platform, seen = opened(tmp_path, named, installed)
    context, findings, _ = as_running(platform.context, seen)
    assert all(finding.severity == "warn" for finding in findings)
    assert context.cluster.versions.containerd == planned


def test_an_upgrade_of_kubernetes_keeps_it(make_world, monkeypatch):
    world, planned = make_world(CONFIG + "versions: {kubernetes: 1.36.8}\n"), set()
    world.hosts["m1"].answers[CONTAINERD] = PackageFact("2.3.8-1~debian.13~trixie", held=True)
    phases = upgrade.node_phases

    def noted(cluster, *rest):
        planned.add((cluster.versions.kubernetes, cluster.versions.containerd))
        return phases(cluster, *rest)

    monkeypatch.setattr(upgrade, "node_phases", noted)
    world.do("upgrade", to="1.37.3")
    assert planned == {("1.37.3", "2.3.8")}
