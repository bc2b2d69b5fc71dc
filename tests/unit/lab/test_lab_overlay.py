"""The overlay of the lab."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from mlops_infra.builds.prebuilt import buildable
from mlops_infra.lab.credentials import with_lab_credentials
from mlops_infra.lab.lifecycle import _write_overlay, mirror_plan, upgraded_to
from mlops_infra.lab.overlay import make_overlay
from mlops_infra.lab.twin import make_twin
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import load_cluster
from mlops_infra.phases.addon.registry import addons
from reference_platform import reference_cluster

ROOT = Path(__file__).parents[3]
ONE_SERVER = "examples/train-and-serve/cluster.yaml"

FILE = """\
name: demo
ssh: {user: ubuntu, identity: ~/.ssh/production, agent: true, bastion: {address: 203.0.113.9}}
hosts:
  masters:
    - {name: m1, address: 10.7.0.22, ssh: {identity: other, sudo: password, host_key: "SHA256:abc", user: admin}}
  workers:
    - {name: w1, address: 10.7.0.25}
mirrors: {registries: {quay.io: "http://production:5000/v2/quay.io"}}
host: {time_servers: [ntp.example.org]}
"""


@pytest.fixture
def config(tmp_path: Path) -> Path:
    path = tmp_path / "cluster.yaml"
    path.write_text(FILE)
    return path


def merged(config: Path, open_files: int = 20000) -> Cluster:
    plain = load_cluster(config).cluster
    overlay = config.parent / "overlay.yaml"
    with overlay.open("w") as file:
        YAML(typ="safe", pure=True).dump(make_overlay(plain, make_twin(plain), open_files=open_files), file)
    return load_cluster(config, overlay).cluster


def test_the_merged_overlay_is_valid(config: Path) -> None:
    lab = merged(config)
    assert lab.mirrors.apt[0].url == "http://10.7.0.1:8080/apt/{codename}"
    assert lab.mirrors.files == "http://10.7.0.1:8080/files"
    assert lab.host.time_sync == "chrony"
    assert lab.host.chrony_options == "-x"
    assert lab.host.time_servers == ("ntp.example.org",), "what the lab does not need stays the user's"
    assert lab.kubeadm.kube_proxy == {"conntrack": {"maxPerCore": 0}}
    assert lab.kubeadm.ignore_preflight_errors == ("HTTPProxyCIDR",)


def test_the_lab_uses_no_keys_bastions_and_mirrors_of_production(config: Path) -> None:
    lab = merged(config)
    assert lab.ssh.identity == ".mlops-infra/lab/id_ed25519"
    assert (lab.ssh.bastion, lab.ssh.agent) == (None, False)
    assert set(lab.mirrors.registries) == {"registry.k8s.io", "ghcr.io", "quay.io", "docker.io"}
    assert all(url == f"http://10.7.0.1:5000/v2/{name}" for name, url in lab.mirrors.registries.items())


def test_lab_hosts_keep_their_user_but_not_their_credentials(config: Path) -> None:
    own = with_lab_credentials(merged(config)).hosts.masters[0].ssh
    assert (own.identity, own.sudo, own.host_key) == (None, None, None)
    assert own.user == "admin"


def cri(overlay: dict[str, Any]) -> dict[str, Any]:
    section: dict[str, Any] = overlay["containerd"]["config"]["plugins"]["io.containerd.grpc.v1.cri"]
    return section


def test_limits_are_not_higher_than_in_production(config: Path) -> None:
    plain = load_cluster(config).cluster
    poor = make_overlay(plain, make_twin(plain), open_files=20000)
    rich = make_overlay(plain, make_twin(plain), open_files=10**9)
    assert poor["containerd"]["max_open_files"] == 20000
    assert poor["lb"]["max_connections"] == 4000
    assert rich["containerd"]["max_open_files"] == 1048576
    assert rich["lb"]["max_connections"] == plain.lb.max_connections
    assert cri(poor)["restrict_oom_score_adj"] is True


def test_the_kubelet_keeps_its_thresholds_where_hosts_have_their_own_disks(config: Path) -> None:
    plain = load_cluster(config).cluster
    own, shared = (make_overlay(plain, make_twin(plain), open_files=1, shared_disk=one) for one in (False, True))
    assert own["kubelet"]["config"] == {}
    assert shared["kubelet"]["config"]["evictionHard"]["nodefs.available"] == "0%"


def test_settings_of_network_namespaces_are_not_skipped(config: Path) -> None:
    plain = load_cluster(config).cluster
    skipped = make_overlay(plain, make_twin(plain), open_files=1)["host"]["skip_sysctls"]
    assert "fs.inotify.max_user_instances" in skipped
    assert not [key for key in skipped if key.startswith(("net.ipv4.", "net.bridge.", "net.ipv6."))]


def test_an_upgraded_lab_keeps_its_version(config: Path, tmp_path: Path) -> None:
    """`lab up` writes the overlay again, also for hosts that run already."""
    cluster, overlay = load_cluster(config).cluster, tmp_path / "overlay.yaml"
    assert upgraded_to(overlay) == {}
    _write_overlay(cluster, make_twin(cluster), overlay, {}, "source")
    assert upgraded_to(overlay) == {}
    upgraded = {"kubernetes": "1.32.13", "prometheus": "3.13.5"}
    _write_overlay(cluster, make_twin(cluster), overlay, upgraded, "source")
    assert upgraded_to(overlay) == upgraded
    assert load_cluster(config, overlay).cluster.versions.kubernetes == "1.32.13"


@pytest.mark.parametrize("source", ["source", "upstream"])
@pytest.mark.parametrize("file", ["cluster.yaml", ONE_SERVER, "examples/five-hosts/cluster.yaml"])
def test_the_mirror_of_a_demo_has_every_image_that_its_hosts_ask_for(file, source, tmp_path):
    plain = load_cluster(ROOT / file, strict=False).cluster
    overlay = tmp_path / "overlay.yaml"
    _write_overlay(plain, make_twin(plain), overlay, {}, source)
    lab = load_cluster(ROOT / file, overlay, strict=False).cluster
    plan = mirror_plan(plain, make_twin(plain), minimal=file != "cluster.yaml")
    if source == "source":
        plan = buildable(plan)
    wanted = {image.partition("@")[0] for addon in addons(lab) for image in addon.images(lab)}
    assert len(wanted) > 5
    assert wanted - set(plan.images) == set()


def test_the_demo_of_one_server_builds_only_what_its_file_enables():
    cluster = load_cluster(ROOT / ONE_SERVER).cluster
    plan = mirror_plan(cluster, make_twin(cluster), minimal=True)
    assert plan.codenames == ("trixie",)
    assert not plan.components & {"ingress", "metallb", "monitoring", "metrics", "registry", "victorialogs"}
    assert plan.components >= {"gpu", "queue"}


def test_no_host_of_a_lab_mounts_the_export_of_a_folder(config: Path) -> None:
    config.write_text(FILE + "ml: {folders: [{name: sets, nfs: 'nas:/sets', hosts: [w1]}]}\n")
    cluster = reference_cluster(YAML(typ="safe").load(config))
    overlay = config.with_name("overlay.yaml")
    _write_overlay(cluster, make_twin(cluster), overlay, {}, "source")
    folders = YAML(typ="safe").load(overlay)["ml"]["folders"]
    assert folders == [{"name": "sets", "path": "/mnt/folder-stand-ins/sets", "hosts": ["w1"]}]
