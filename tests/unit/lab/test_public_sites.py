"""The stand-in for the public sites, with small made-up contents, against the real clients of each kind of site."""

import json
import re
import shutil
import ssl
import sys
import zipfile
from dataclasses import replace
from pathlib import Path

import pytest
from public_sites.pinned_copy import pinned_package
from public_sites.server import HOSTS
from public_sites.sites import PublicSites, debian_sources, lone_namespace

from mlops_infra.addons.monitoring.grafana import LOG_PLUGIN
from mlops_infra.cli.main import run
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.deb import Deb
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.oci import Image, LayerFile, layer_of_files

pytestmark = pytest.mark.tools

PACKAGES = {
    "kubeadm": "1.36.7-1.1",
    "containerd.io": "2.3.6-1",
    "nvidia-container-toolkit-base": "1.20.2-1",
    "conntrack": "1:1.4.8-2",
}
IMAGES = (
    "registry.k8s.io/coredns/coredns:v1",
    "ghcr.io/astral-sh/uv:1",
    "quay.io/metallb/speaker:v1",
    "nvcr.io/nvidia/k8s-device-plugin:v1",
    "docker.io/dxflrs/garage:v1",
)
VENDORS = {
    "kubernetes": "https://pkgs.k8s.io/core:/stable:/v1.36/deb/ /",
    "docker": "https://download.docker.com/linux/debian trixie stable",
    "nvidia": "https://nvidia.github.io/libnvidia-container/stable/deb/amd64 /",
}
TUTORIAL = Path(__file__).parents[3] / "docs/tutorials/one-gpu-server.md"
WRITE_INDEX = """
import sys
from pathlib import Path
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.site.context import open_site
from mlops_infra.phases.host.phase import hosts_phase
context = open_site(Path(sys.argv[1]))
(step,) = hosts_phase(context.cluster, phase_context(context)).steps
(index,) = (one.index for one in step.resources if one.id == "apt-repository:kubernetes")
Path("Packages").write_bytes(index.packages)
Path("InRelease").write_bytes(index.release)
Path("key.asc").write_bytes(index.key)
"""
PULL = """
import sys
from pathlib import Path
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.oci import RegistryStore
from mlops_infra.mirror.upstream_registry import RegistryClient
for reference in sys.argv[1:]:
    print(RegistryClient(Homes(), Path("downloads")).mirror(reference, RegistryStore(Path("store"))))
"""


def fill(layout):
    (layout.root / "apt/trixie").mkdir(parents=True)
    for name, version in PACKAGES.items():
        Deb(name, version, "Made up", ()).write(layout.root / "apt/trixie")
    for reference in IMAGES:
        layer = layer_of_files([LayerFile(reference.encode(), "/name")], Cache(layout.root / "products"), "test")
        layout.registry.put(Image(reference, (layer,)))
    (layout.python / "made-up").mkdir(parents=True)
    with zipfile.ZipFile(layout.python / "made-up/made_up-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("made_up-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: made-up\nVersion: 1\n")
        wheel.writestr("made_up-1.dist-info/WHEEL", "Wheel-Version: 1.0\nTag: py3-none-any\n")


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    folder = tmp_path_factory.mktemp("sites")
    fill(MirrorLayout(folder / "mirror"))
    with lone_namespace() as namespace:
        sites = PublicSites(folder / "home", folder / "mirror", namespace, token_uses=10)
        sites.publish({"docker.io/dxflrs/garage:v2": "docker.io/dxflrs/garage:v1"})
        with sites.serving():
            yield sites


def output(sites, *words, **options):
    done = sites.run(*words, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def apt_get(sites, folder):
    """Returns the command of an apt that has all of the stand-in's repositories, and its state in the folder."""
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "debian.sources").write_text(debian_sources("trixie"))
    lines = (f"deb [signed-by={sites.signer(site).armoured}] {entry}\n" for site, entry in VENDORS.items())
    (folder / "vendors.list").write_text("".join(lines))
    settings = (f"Dir::Etc::sourceparts={folder}", f"Dir::State::lists={folder}/lists", f"Dir::Cache={folder}")
    return ["apt-get", *(f"-o{one}" for one in (*settings, "APT::Sandbox::User=root", "Dir::State::status=/dev/null"))]


def test_apt_gets_each_package_from_its_own_site(sites, tmp_path):
    apt = apt_get(sites, tmp_path)
    output(sites, *apt, "update", "--error-on=any")
    output(sites, *apt, "download", *PACKAGES, cwd=tmp_path)
    served = {one["path"].rpartition("/")[2].partition("_")[0]: one["host"] for one in sites.requests(status=200)}
    assert [served[name] for name in PACKAGES] == [
        "prod-cdn.packages.k8s.io",
        "download.docker.com",
        "nvidia.github.io",
        "deb.debian.org",
    ]


@pytest.fixture
def expired(sites, tmp_path):
    """The same sites, where the key of pkgs.k8s.io has expired."""
    copy = replace(sites, address="127.0.0.2", home=tmp_path / "home", has_expired_key=True)
    # An agent of GnuPG may leave its sockets behind, and these cannot be copied.
    shutil.copytree(sites.home / "keys", copy.home / "keys", ignore=shutil.ignore_patterns("S.*"))
    copy.publish()
    return copy


def test_apt_refuses_the_expired_key(expired, tmp_path):
    with expired.serving():
        done = expired.run(*apt_get(expired, tmp_path), "update")
    errors = [line for line in done.stderr.splitlines() if line.startswith("E:")]
    assert len(errors) == 1 and "pkgs.k8s.io" in errors[0]
    assert "EXPKEYSIG" in done.stderr or "Expired" in done.stderr


def test_the_first_tutorial_gets_past_the_expired_key_without_gnupg(expired, tmp_path):
    config = tmp_path / "cluster.yaml"
    hosts = ["--master", "gpu-1=10.0.0.11", "--gpu", "gpu-1", "--ml", "ml.example.com", "--kubernetes", "1.36.7"]
    assert run(["-c", str(config), "init", "--user", "ubuntu", "--backup-to", "nowhere", *hosts]) == 0
    (setting,) = re.findall(r"`(host: .*?)`", TUTORIAL.read_text())
    config.write_text(f"{config.read_text()}{setting}\n")
    index = tmp_path / "index"
    index.mkdir()
    package = pinned_package(expired.pins, tmp_path)
    environment = expired.environment() | {"PYTHONPATH": str(package), "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with expired.serving():
        output(expired, "env", "PATH=", sys.executable, "-c", WRITE_INDEX, config, cwd=index, env=environment)
        apt = apt_get(expired, tmp_path)
        (tmp_path / "vendors.list").write_text(f"deb [signed-by={index}/key.asc] file:{index} ./\n")
        output(expired, *apt, "update", "--error-on=any")
        assert "kubeadm_1.36.7" in output(expired, *apt, "download", "--print-uris", "kubeadm", cwd=tmp_path)
    # Debian 13 verifies with sqv, and the other releases with gpgv.
    output(expired, "gpg", "--homedir", tmp_path, "--dearmor", index / "key.asc")
    output(expired, "gpgv", "--homedir", tmp_path, "--keyring", index / "key.asc.gpg", index / "InRelease")


def test_only_the_copy_with_the_stand_ins_keys_accepts_its_packages(sites, tmp_path):
    program = (
        "from mlops_infra.mirror.homes import Homes; from mlops_infra.mirror.upstream import kubernetes_repository; "
        "print(sorted(one.architecture for one in kubernetes_repository('1.36.7').packages(Homes())))"
    )
    assert "is not signed by the pinned key" in sites.run(sys.executable, "-c", program).stderr
    environment = sites.environment() | {"PYTHONPATH": str(pinned_package(sites.pins, tmp_path))}
    assert output(sites, sys.executable, "-c", program, env=environment) == "['amd64', 'arm64']\n"


def test_the_mirror_pulls_the_image_for_amd64_from_each_registry(sites, tmp_path):
    def get(path, *options):
        return output(sites, "curl", "-sS", *options, f"https://{path}")

    token = json.loads(get("auth.docker.io/token?service=registry.docker.io&scope=repository:dxflrs/garage:pull"))
    manifest = "registry-1.docker.io/v2/dxflrs/garage/manifests/v2"
    options = ("-o/dev/null", "-w%{http_code}", "--oauth2-bearer", token["token"])
    statuses = [get(manifest, *options, "-HAccept: application/vnd.oci.image.index.v1+json") for _ in range(11)]
    assert statuses == ["429", *["200"] * 9, "401"]

    digests = output(sites, sys.executable, "-c", PULL, *IMAGES, "docker.io/dxflrs/garage:v2", cwd=tmp_path).split()
    assert digests[-1] == digests[-2] and len(set(digests)) == len(IMAGES)
    pulled = {blob.read_bytes() for blob in tmp_path.glob("store/**/data")}
    assert pulled >= {layer.read_bytes() for layer in sites.mirror.glob("products/*/blob")}
    of_blobs = {one["host"] for one in sites.requests(status=200) if "sha256" in one["path"]}
    assert {"cdn.registry.k8s.io", "pkg-containers.githubusercontent.com", "cdn01.quay.io"} <= of_blobs


def test_pip_finds_a_package_and_github_redirects_to_a_release(sites, tmp_path):
    output(sites, sys.executable, "-m", "pip", "download", "--no-cache-dir", "Made_Up", cwd=tmp_path)
    assert (tmp_path / "made_up-1-py3-none-any.whl").exists()
    last_url = output(sites, "curl", "-fsSLo", tmp_path / "plugin", "-w%{url_effective}", LOG_PLUGIN.url)
    assert last_url.startswith("https://release-assets.githubusercontent.com/")


def test_other_names_do_not_exist(sites):
    assert output(sites, "getent", "hosts", "pypi.org").split() == [sites.address, "pypi.org"]
    assert sites.run("getent", "hosts", "unknown.example.com").returncode == 2


@pytest.mark.parametrize("kind", ["public_ca", "company_ca"])
def test_the_strict_check_of_python_3_13_refuses_only_the_companys_ca(sites, kind):
    authority = getattr(sites, kind)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(*authority.issue(HOSTS[1:]))
    client = ssl.create_default_context(cafile=authority.certificate)
    client.verify_flags |= ssl.VERIFY_X509_STRICT
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    connection = client.wrap_bio(to_client, to_server, server_hostname="pypi.org")
    for side in (connection, server.wrap_bio(to_server, to_client, server_side=True)):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    if kind == "public_ca":
        connection.do_handshake()
    else:
        with pytest.raises(ssl.SSLCertVerificationError, match="not marked critical"):
            connection.do_handshake()
