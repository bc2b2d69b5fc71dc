"""A platform that runs an earlier default of containerd is not downgraded."""

from types import SimpleNamespace

import pytest

from mlops_infra.app.platform import Platform, Request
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
    assert all(finding.severity == "warn" for finding in platform._keep_versions(seen))
    assert platform.cluster.versions.containerd == planned


def test_an_upgrade_of_kubernetes_keeps_it(tmp_path, monkeypatch):
    platform, seen = opened(tmp_path, "", "2.3.8")
    monkeypatch.setattr(upgrade, "_masters", lambda _: [])
    monkeypatch.setattr(upgrade, "phase_context", lambda _: None)
    monkeypatch.setattr(upgrade, "upgrade_phases", lambda cluster, *_: cluster.versions)
    hosts = SimpleNamespace(
        context=platform.context, cluster=platform.cluster, observe=lambda _: seen, plan_only=lambda made, _: made
    )
    versions = upgrade.Release("1.37.3").plan(hosts)
    assert (versions.kubernetes, versions.containerd) == ("1.37.3", "2.3.8")
