"""Images of the add-ons."""

from __future__ import annotations

import io
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.addons.logging.shared import images_of
from mlops_infra.addons.metrics.addon import ADDON as METRICS
from mlops_infra.addons.monitoring.addon import ADDON as MONITORING
from mlops_infra.addons.storage.addon import ADDON as STORAGE
from mlops_infra.builds import addon_images
from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.golang import Toolchain
from mlops_infra.builds.prebuilt import buildable
from mlops_infra.builds.recipes import logging, recipes
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.deb import Deb, DebFile
from mlops_infra.mirror.oci import Image
from mlops_infra.mirror.progress import say_through
from mlops_infra.mirror.versions import MirrorPlan, Versions
from mlops_infra.model.cluster import Cluster
from reference_platform import reference_cluster


def cluster(**parts: Any) -> Cluster:
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1"}], "workers": [{"name": "w", "address": "10.0.0.2"}]}
    return reference_cluster({"name": "site", "ssh": {"user": "o"}, "hosts": hosts, **parts})


ALL = {
    "storage": {"class": "local-path"}, "metrics": {"enabled": True}, "monitoring": {"enabled": True},
    "logging": {"store": "victorialogs"},
}  # fmt: skip


def test_a_mirror_has_the_images_of_the_phases() -> None:
    whole, off = cluster(**ALL), {"storage": {"class": "none"}, "metrics": {"enabled": False}}
    bare = cluster(**off, monitoring={"enabled": False})
    added = set(MirrorPlan.of(whole).images) - set(MirrorPlan.of(bare).images)
    assert added | {images_of(whole)["sidecar"]} == {  # every mirror has Python
        *STORAGE.images(whole), *METRICS.images(whole), *MONITORING.images(whole), *images_of(whole).values()
    }  # fmt: skip


def test_a_lab_gets_versions_that_can_be_built() -> None:
    asked = MirrorPlan.of(cluster(**ALL, versions={"prometheus": "3.5.0", "grafana": "12.0.1", "metallb": "0.14.8"}))
    assert "quay.io/prometheus/prometheus:v3.5.0" in asked.images
    built = buildable(asked).images
    assert f"quay.io/prometheus/prometheus:v{Versions().prometheus}" in built
    assert "docker.io/grafana/grafana:12.0.1" in built
    supported = MirrorPlan.of(cluster(**ALL)).with_supported_addons()
    assert "quay.io/prometheus/prometheus:v3.13.5" in buildable(supported).images


@pytest.fixture
def maker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AddonImages:
    """With empty programs, and Debian packages that the test creates."""

    def packed(directory: str, name: str, *paths: str) -> Path:
        home = tmp_path / directory
        home.mkdir(exist_ok=True)
        Deb(name, "1.0", "x", tuple(DebFile(path, b"x") for path in paths)).write(home)
        return home

    programs = {}
    for name in ("local-path", "metrics-server", "kube-state-metrics"):
        binary = "local-path-provisioner" if name == "local-path" else name
        programs[name] = tmp_path / name
        programs[name].mkdir()
        (programs[name] / binary).write_text(binary)
    programs["victorialogs"] = tmp_path / "victorialogs"
    programs["victorialogs"].mkdir()
    for binary in ("victoria-logs", "vlagent"):
        (programs["victorialogs"] / binary).write_text(binary)
    programs["vmauth"] = tmp_path / "vmauth"
    programs["vmauth"].mkdir()
    (programs["vmauth"] / "vmauth").write_text("vmauth")
    packed("debs", "prometheus", "/usr/bin/prometheus", "/usr/bin/promtool", "/usr/share/doc/prometheus/README")
    template = "/usr/share/prometheus/alertmanager/default.tmpl"
    packed("debs", "prometheus-alertmanager", "/usr/bin/prometheus-alertmanager", "/usr/bin/amtool", template)
    debs = packed("debs", "prometheus-node-exporter", "/usr/bin/prometheus-node-exporter")
    base = packed("base", "libc6", "/usr/lib/x/libc.so.6", "/usr/lib64/ld-linux-x86-64.so.2", "/usr/sbin/ldconfig")
    monkeypatch.setattr(addon_images, "monitoring_packages", lambda cache, say: debs)
    monkeypatch.setattr(addon_images, "base_packages", lambda cache, say: base)
    monkeypatch.setattr(logging, "python_image", lambda reference, cache, say: Image(reference, ()))
    busybox = tmp_path / "busybox"
    busybox.write_text("busybox")
    return AddonImages(Versions(), programs, busybox, Cache(tmp_path / "cache"), say_through(None), fake_go(tmp_path))


def fake_go(tmp_path: Path) -> Toolchain:
    go = tmp_path / "go"
    go.write_text('#!/bin/sh\nwhile [ $# -gt 0 ]; do [ "$1" != -o ] || echo made > "$2"; shift; done\n')
    go.chmod(0o755)
    return Toolchain(go, "go1.26.0")


def made(maker: AddonImages) -> dict[str, Image]:
    plan = MirrorPlan().with_components("storage", "metrics", "victorialogs")
    images = [*maker.monitoring(), *(image for recipe, part in recipes(plan) for image in recipe.images(maker, part))]
    return {image.reference.rpartition(":")[0]: image for image in images}


def names_in(image: Image) -> set[str]:
    found: set[str] = set()
    for layer in image.layers:
        with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["zstdcat", layer.blob]))) as tar:
            found |= {entry.name for entry in tar if not entry.isdir()}
    return found


@pytest.mark.tools
def test_debian_programs_get_upstream_names_and_a_c_library(maker: AddonImages) -> None:
    image = made(maker)["quay.io/prometheus/alertmanager"]
    programs = {"bin/alertmanager", "bin/amtool", "usr/share/prometheus/alertmanager/default.tmpl"}
    library = {"usr/lib/x/libc.so.6", "usr/lib64/ld-linux-x86-64.so.2", "lib64"}
    assert names_in(image) == programs | library


@pytest.mark.tools
def test_all_images_of_the_plan_are_built(maker: AddonImages) -> None:
    none = {"storage": {"class": "none"}, "metrics": {"enabled": False}, "monitoring": {"enabled": False}}
    wanted = set(MirrorPlan.of(cluster(**ALL)).images) - set(MirrorPlan.of(cluster(**none)).images)
    assert len(wanted) == 11
    assert {image.reference for image in made(maker).values()} >= wanted


def test_the_substitute_for_grafana_is_labelled() -> None:
    source = Path(addon_images.__file__).parent / "stand_ins" / "grafana.go"
    assert "stand-in" in source.read_text().splitlines()[0]
    assert subprocess.run(["head", "-c", "3", str(source)], capture_output=True, check=True).stdout == b"// "


def test_a_mirror_without_a_cluster_file_has_all_that_a_new_platform_needs() -> None:
    hosts = {"masters": [{"name": "m1", "address": "10.0.1.1"}], "workers": [{"name": "w1", "address": "10.0.2.1"}]}
    new = Cluster.model_validate({"name": "site", "ssh": {"user": "o"}, "hosts": hosts})
    assert MirrorPlan.of_defaults() == MirrorPlan.of(new)
