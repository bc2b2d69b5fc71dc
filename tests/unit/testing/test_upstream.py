"""The check of the catalogue, against a local server that stands in for all public sources."""

import hashlib

import pytest
from download_servers import serving

from maintenance import upstream
from mlops_infra.common.image_name import ImageName
from mlops_infra.common.registry import origin_of
from mlops_infra.mirror import upstream as sources
from mlops_infra.mirror.apt_repository import SigningKey
from mlops_infra.mirror.deb import Deb, DebFile
from mlops_infra.mirror.homes import Homes
from mlops_infra.model.releases.addons import engine_images, pinned_digests
from mlops_infra.model.releases.data import etcd_image, releases
from mlops_infra.model.sections import versions
from mlops_infra.render.catalogue import Artifact
from pinned import all_images

pytestmark = pytest.mark.tools

VERSION = "1.37.3"
ENGINES = engine_images(versions.Versions()).values()
CONTAINERD = versions.tested_with(VERSION)["containerd"]
KUBEADM = b"#!/bin/sh\nprintf 'registry.k8s.io/%s\\n' coredns/coredns:v1.14.9 pause:3.10.2 etcd:3.7.0-0\n"
KUBERNETES = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy")
FILE = Artifact("a", "1", "https://files.test/a.yaml", hashlib.sha256(b"a").hexdigest(), "a/v1/a.yaml")


@pytest.fixture(scope="module")
def key(tmp_path_factory):
    made = SigningKey(tmp_path_factory.mktemp("k") / "gnupg")
    made.ensure()
    return made


def publish_containerd(site, key, *offered):
    path = "/download.docker.com/linux/ubuntu/dists/noble"
    site.publish(path, key, [f"containerd.io={one}-1" for one in offered], "stable/binary-amd64/Packages")


@pytest.fixture
def site(key, tmp_path, monkeypatch):
    """It has all of one release of Kubernetes, for one release of Ubuntu on amd64, and all images of the catalogue."""
    for name in ("KUBERNETES_FINGERPRINT", "DOCKER_FINGERPRINT"):
        monkeypatch.setattr(sources, name, key.ensure())
    monkeypatch.setattr(upstream, "kubernetes_versions", lambda: (VERSION,))
    monkeypatch.setattr(upstream, "SUPPORTED", (("ubuntu", "24.04", "noble"),))
    monkeypatch.setattr(upstream, "_ARCHITECTURES", ("amd64",))
    monkeypatch.setattr(upstream, "ARTIFACTS", (FILE,))
    Deb("kubeadm", f"{VERSION}-1.1", "stand-in", (DebFile("/usr/bin/kubeadm", KUBEADM, 0o755),)).write(tmp_path)
    packages = [f"{name}={VERSION}-1.1" for name in ("kubelet", "kubectl", "cri-tools", "kubernetes-cni")]
    with serving() as made:
        root = "/pkgs.k8s.io/core:/stable:/v1.37/deb"
        made.publish(root, key, [*packages, (f"kubeadm={VERSION}-1.1", next(tmp_path.glob("*.deb")).read_bytes())])
        publish_containerd(made, key, CONTAINERD)
        made.files[f"{root}/Release.key"] = made.files["/download.docker.com/linux/debian/gpg"] = key.armoured()
        made.files["/files.test/a.yaml"] = b"a"
        names = [f"registry.k8s.io/{name}" for name in ("coredns/coredns:v1.14.9", "pause:3.10.2")]
        names += [etcd_image(VERSION), *(f"registry.k8s.io/{name}:v{VERSION}" for name in KUBERNETES)]
        for image in map(
            ImageName.of, (*names, *ENGINES, *(f"{one}@{pinned_digests().get(one, '')}" for one in all_images()))
        ):
            path = f"{origin_of(image.registry).removeprefix('https://')}/{image.repository}"
            made.images.setdefault(path, []).extend(filter(None, (image.tag, image.digest)))
        yield made


def run(site, capsys):
    code = upstream.main(["--home", f"https://={site.url}"])
    return code, [line for line in capsys.readouterr().out.splitlines() if not line.startswith("ok")]


def test_the_default_the_release_of_init_and_each_one_between_are_checked():
    checked = upstream.kubernetes_versions()
    assert {versions.Versions().kubernetes, releases().newest_platform, releases().kubernetes["1.34"].last} <= {
        *checked
    }


def test_a_complete_catalogue_passes_without_a_pull(site, capsys):
    assert run(site, capsys) == (
        0,
        [f"{len(all_images()) + len(ENGINES) + 14} found, 0 missing, 0 could not be checked"],
    )
    assert {method for method, path, _ in site.asked if "/manifests/" in path} == {"HEAD"}


def test_all_that_is_missing_is_named_in_one_run(site, key, capsys):
    publish_containerd(site, key, "2.2.6", "2.4.2")
    site.images["registry.k8s.io/coredns/coredns"] = ["v1.14.8"]
    site.files["/files.test/a.yaml"] = b"changed"
    code, (package, image, file, _) = run(site, capsys)
    assert code == 1
    assert f"containerd.io {CONTAINERD} (amd64)" in package and package.endswith("it has 2.2.6, 2.4.2")
    assert image == "missing image registry.k8s.io/coredns/coredns:v1.14.9: it has v1.14.8"
    assert f"the pinned one {FILE.sha256}" in file


def test_sources_that_are_down_are_not_called_missing(site, capsys, monkeypatch):
    monkeypatch.setattr("mlops_infra.mirror.retries.PAUSES", ())
    site.status = 503
    code, lines = run(site, capsys)
    assert code == 2 and all(line.startswith("unknown") and "503" in line for line in lines[:-1])


def test_packaged_releases_come_from_the_indexes(site, monkeypatch):
    newest, noble = sources.kubernetes_repository(VERSION), upstream._docker("noble", "amd64")
    monkeypatch.setattr(upstream, "kubernetes_repository", lambda _: newest)
    monkeypatch.setattr(upstream, "_docker", lambda *_: noble)
    assert upstream.packaged(Homes({"https://": site.url})) == {"kubernetes": {VERSION}, "containerd": {CONTAINERD}}
