"""Preflight of packages, with the real apt. Its configuration is in a temporary directory, its servers are local."""

import os
import shutil
import subprocess
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from download_servers import serving

from mlops_infra.app.downloads.packages import package_findings, read_offer
from mlops_infra.core import Secret
from mlops_infra.mirror.apt_repository import SigningKey
from mlops_infra.mirror.deb import Deb, DebFile
from mlops_infra.phases.preflight.needs import PackageNeed
from mlops_infra.resources import AptRepository
from reference_platform import reference_cluster

pytestmark = pytest.mark.skipif(not (shutil.which("apt-get") and shutil.which("gpg")), reason="needs apt and gpg")


@pytest.fixture(scope="module")
def key(tmp_path_factory):
    made = SigningKey(tmp_path_factory.mktemp("k") / "gnupg")
    made.ensure()
    return made


@pytest.fixture
def world(key, tmp_path):
    for directory in ("etc/apt.conf.d", "etc/sources.list.d", "etc/preferences.d", "lists"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "apt.conf").write_text(
        f'Dir::Etc "{tmp_path}/etc"; Dir::State::lists "{tmp_path}/lists"; Acquire::Retries::Delay "false";\n'
        f'APT::Update::Post-Invoke {{ "touch {tmp_path}/lists/hook"; }};\n'
    )

    def run(script):
        environment = {"PATH": os.environ["PATH"], "APT_CONFIG": str(tmp_path / "apt.conf")}
        return subprocess.check_output(["sh"], input=script, env=environment, text=True)

    with serving() as site:

        def offer(packages, *, login="", kubeadm="", url=f"{site.url}/apt", codename="trixie", **settings):
            hosts = {"masters": [{"name": "m1", "address": "10.0.0.11"}]}
            mirrors = {} if settings else {"apt": [{"name": "ours", "url": url, "key_file": "key"}]}
            made.cluster = reference_cluster(
                {"name": "c", "ssh": {"user": "ops"}, "hosts": hosts, "mirrors": mirrors, **settings}
            )
            repository = AptRepository("ours", url.format(codename=codename), key.armoured())
            need = PackageNeed(("m1",), packages, (repository,), codename)
            return read_offer(made.cluster, need, {urlsplit(url).netloc: Secret(login)} if login else {}, run, kubeadm)

        def findings(*arguments, **options):
            found = offer(*arguments, **options)
            return list(package_findings(made.cluster, found))

        made = SimpleNamespace(site=site, offer=offer, findings=findings, own=tmp_path / "etc/sources.list.d/own.list")
        site.publish("/apt", key, ["containerd.io=2.3.6-1~noble", "containerd.io=2.4.2-4", "kubelet=1.37.3-1.1"])
        yield made
    assert not any((tmp_path / "lists").iterdir()), "the lists of the host were changed, or its hook has run"


def test_versions_and_virtual_packages_are_found(world):
    assert world.findings({"containerd.io": "2.3.6-*", "kubelet": None, "virtual-kubelet": None}) == []


def test_a_missing_version_is_named_with_those_that_exist(world):
    version, name = world.findings({"containerd.io": "2.3.8-*", "kubelet": "1.37.3-*", "mistyped": None})
    assert (version.severity, version.brief) == ("refuse", "no repository has the package containerd.io 2.3.8")
    assert version.cause.endswith("they have 2.3.6, 2.4.2") and "versions.containerd" in version.remedy
    assert (name.severity, name.brief) == ("refuse", "no repository has the package mistyped")


def test_the_remedy_names_the_version_of_an_add_on(world):
    (finding,) = world.findings({"nvidia-container-toolkit-base": "1.20.2-*"})
    assert "`versions.nvidia_toolkit`" in finding.remedy


def test_the_sources_of_the_host_count_and_are_read_only_if_needed(world, key):
    world.site.publish("/own", key, ["haproxy=3.0-1"])
    world.own.write_text(f"deb [trusted=yes] {world.site.url}/own ./\n")
    assert world.findings({"kubelet": None}) == []
    assert not [path for _, path, _ in world.site.asked if "/own" in path]
    assert world.findings({"kubelet": None, "haproxy": None}) == []


def test_a_source_of_the_host_that_is_down_leaves_only_unpinned_packages_in_doubt(world):
    with serving() as broken:
        broken.status = 503
        world.own.write_text(f"deb [trusted=yes] {broken.url}/own ./\n")
        found = world.findings({"kubelet": "1.37.9-*", "haproxy": None})
    assert [(one.severity, "haproxy" in one.brief) for one in found] == [("warn", True), ("refuse", False)]


def test_a_repository_that_cannot_be_read_is_a_warning(world):
    world.site.status = 503
    (found,) = world.findings({"kubelet": "1.37.3-*"})
    assert found.severity == "warn" and "503" in found.brief


def test_a_repository_that_does_not_exist_is_refused(world):
    (found,) = world.findings({"kubelet": "1.37.3-*"}, url=f"{world.site.url}/other")
    assert found.severity == "refuse" and "404" in found.cause


def test_a_release_that_the_mirror_lacks_is_refused_with_the_command_that_adds_it(world):
    url = f"{world.site.url}/apt/{{codename}}"
    (found,) = world.findings({"kubelet": "1.37.3-*", "containerd.io": "2.3.6-*"}, url=url, codename="noble")
    assert (found.severity, found.brief) == ("refuse", "the mirror has no packages for noble, the release of this host")
    assert "mlops-infra mirror build --from upstream --release noble" in found.remedy
    (found,) = package_findings(
        world.cluster, world.offer({"kubelet": "1.37.3-*"}, url=url, codename="trixie"), is_lab=True
    )
    assert "mlops-infra --lab mirror build" in found.remedy


def test_the_login_of_a_mirror(world):
    world.site.login = "ada:it's$ecret"
    assert world.findings({"kubelet": None}, login="ada:it's$ecret") == []
    (found,) = world.findings({"kubelet": "1.37.3-*"}, login="ada:mistyped")
    assert found.severity == "refuse" and "mirrors.credentials" in found.remedy and "mistyped" not in repr(found)


def test_the_proxy_of_the_file_is_used_before_the_host_has_it(world):
    assert world.findings({"kubelet": None}, url="http://packages.test/apt", host={"http_proxy": world.site.url}) == []


def test_kubeadm_names_its_images(world, key, tmp_path):
    program = b'#!/bin/sh\necho "registry.k8s.io/etcd:for-$5"\n'
    Deb("kubeadm", "1.37.3-1.1", "stand-in", (DebFile("/usr/bin/kubeadm", program, 0o755),)).write(tmp_path)
    world.site.publish("/apt", key, [("kubeadm=1.37.3-1.1", next(tmp_path.glob("*.deb")).read_bytes())])
    assert world.offer({"kubeadm": "1.37.3-*"}, kubeadm="1.37.3").images == ("registry.k8s.io/etcd:for-v1.37.3",)


def test_an_error_from_which_apt_recovers_is_no_doubt(world, tmp_path):
    """Without a Release file apt tries each kind of compression, and reports those that fail."""
    (tmp_path / "Packages").touch()
    world.own.write_text(f"deb [trusted=yes] copy:{tmp_path} ./\n")
    assert [found.severity for found in world.findings({"mistyped": None})] == ["refuse"]
