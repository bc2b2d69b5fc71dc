"""Downloads from public sites, tested with a local server that has the same URLs."""

from __future__ import annotations

import gzip
import hashlib
import http.server
import json
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.app.user_addons.mirror import mirror_addons
from mlops_infra.builds.mirror import build_mirror, ensure_built
from mlops_infra.cli.main import run
from mlops_infra.mirror import debian, ubuntu, upstream
from mlops_infra.mirror.apt_repository import SigningKey, packages_index
from mlops_infra.mirror.deb import Deb, DebFile
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.oci import RegistryStore, split_reference
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.mirror.upstream_apt import IndexedPackage, pick
from mlops_infra.mirror.upstream_registry import RegistryClient
from mlops_infra.mirror.versions import MirrorPlan
from mlops_infra.render.catalogue import Artifact
from openpgp_writer import Signer
from reference_platform import reference_cluster

pytestmark = pytest.mark.tools

LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
UBUNTU = Signer()
HOSTS = ("pkgs.k8s.io", "download.docker.com", "registry.k8s.io", "ghcr.io", "raw.githubusercontent.com")


def digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


@dataclass
class Upstream:
    """A server for all public sites; the first part of the path is the host name."""

    documents: dict[str, bytes] = field(default_factory=dict)
    kinds: dict[str, str] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)
    leaked: list[str] = field(default_factory=list)
    base: str = ""
    token: str = "only-for-this-repository"
    tokens_expire: bool = False
    """Whether a token ends with the first layer that it has fetched."""

    def put(self, path: str, content: bytes, kind: str = "application/octet-stream") -> None:
        self.documents[path], self.kinds[path] = content, kind

    @property
    def homes(self) -> Homes:
        instead = {f"https://{host}": f"{self.base}/{host}" for host in HOSTS}
        return Homes({**instead, "http://archive.ubuntu.com": f"{self.base}/archive.ubuntu.com"})

    def image(self, registry: str, name: str, tag: str) -> bytes:
        """An image for two architectures; only linux/amd64 has layers."""
        base = f"/{registry}/v2/{name}"
        config, layer = json.dumps({"name": name}).encode(), f"layer of {name}".encode()
        manifest = json.dumps(
            {
                "schemaVersion": 2,
                "mediaType": MANIFEST,
                "config": {"digest": digest(config), "size": len(config)},
                "layers": [{"digest": digest(layer), "size": len(layer)}],
            }
        ).encode()
        entries = [
            {"digest": "sha256:" + "0" * 64, "platform": {"os": "linux", "architecture": "arm64"}},
            {"digest": digest(manifest), "platform": {"os": "linux", "architecture": "amd64"}},
        ]
        index = json.dumps({"schemaVersion": 2, "mediaType": LIST, "manifests": entries}).encode()
        self.put(f"{base}/manifests/{tag}", index, LIST)
        self.put(f"{base}/manifests/{digest(manifest)}", manifest, MANIFEST)
        for blob in (config, layer):
            self.put(f"{base}/blobs/{digest(blob)}", blob)
        return index


def handler_for(site: Upstream) -> type[http.server.BaseHTTPRequestHandler]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path = self.path.partition("?")[0]
            site.asked.append(path)
            authorization = self.headers.get("Authorization", "")
            if path.startswith("/store"):
                site.leaked += [authorization] if authorization else []
                return self.document(path.removeprefix("/store"))
            if "/v2/" in path and authorization != f"Bearer {site.token}":
                realm = f'Bearer realm="{site.base}/token",service="here",scope="repository:x:pull"'
                return self.answer(401, b"", {"WWW-Authenticate": realm})
            if path == "/token":
                return self.answer(200, json.dumps({"token": site.token}).encode(), {})
            if "/blobs/" in path:
                if site.tokens_expire:
                    site.token += "-renewed"
                return self.answer(307, b"", {"Location": f"{site.base}/store{path}"})
            return self.document(path)

        def document(self, path: str) -> None:
            if path not in site.documents:
                return self.answer(404, b"nothing here", {})
            return self.answer(200, site.documents[path], {"Content-Type": site.kinds[path]})

        def answer(self, status: int, body: bytes, headers: dict[str, str]) -> None:
            self.send_response(status)
            for name, value in {**headers, "Content-Length": str(len(body))}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            return

    return Handler


@pytest.fixture
def site() -> Iterator[Upstream]:
    made = Upstream()
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler_for(made)) as server:
        made.base = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield made
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def key(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SigningKey]:
    made = SigningKey(tmp_path_factory.mktemp("k") / "gnupg")
    made.ensure()
    yield made


def release(parts: dict[str, bytes]) -> bytes:
    lines = [f" {hashlib.sha256(content).hexdigest()} {len(content)} {name}" for name, content in parts.items()]
    return ("Origin: test\nSHA256:\n" + "\n".join(lines) + "\n").encode()


KUBEADM = """\
#!/bin/sh
[ "$*" = "config images list --kubernetes-version v1.31.4" ] || exit 1
printf 'registry.k8s.io/%s\\n' kube-proxy:v1.31.4 coredns/coredns:v1.11.3 pause:3.10.1 etcd:3.5.24-0
"""


def debs(directory: Path, *named: str) -> Path:
    directory.mkdir(parents=True, exist_ok=True)
    for pair in named:
        name, version = pair.split("=")
        program = KUBEADM if name == "kubeadm" else name
        Deb(name, version, name, (DebFile(f"/usr/bin/{name}", program.encode(), 0o755),)).write(directory)
    return directory


def publish_docker(site: Upstream, key: SigningKey, system: str, codename: str, packages: Path) -> None:
    root = f"/download.docker.com/linux/{system}"
    where = f"dists/{codename}/pool/stable/amd64"
    packed = gzip.compress(packages_index(packages).replace("Filename: ./", f"Filename: {where}/").encode())
    site.put(f"{root}/gpg", key.armoured())
    site.put(f"{root}/dists/{codename}/stable/binary-amd64/Packages.gz", packed)
    signed = key.clearsign(release({"stable/binary-amd64/Packages.gz": packed}))
    site.put(f"{root}/dists/{codename}/InRelease", signed)
    for deb in packages.glob("*.deb"):
        site.put(f"{root}/{where}/{deb.name}", deb.read_bytes())


@pytest.fixture
def world(site: Upstream, key: SigningKey, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Upstream:
    """The public sites for a small platform: kubernetes 1.31.4, containerd 1.7.27, flannel."""
    monkeypatch.setattr(upstream, "KUBERNETES_FINGERPRINT", key.ensure())
    monkeypatch.setattr(upstream, "DOCKER_FINGERPRINT", key.ensure())
    of_debian = debs(tmp_path / "debian", "haproxy=3.0")

    def closure(codename, cache, say, sources):
        return debian.closure(codename, cache, say, ("haproxy", "age"), sources) if sources else of_debian

    monkeypatch.setattr(upstream, "closure", closure)
    manifest = b"kind: DaemonSet\n"
    public = "https://raw.githubusercontent.com/x/v0.26.7/kube-flannel.yml"
    pinned = Artifact(
        "flannel", "0.26.7", public, hashlib.sha256(manifest).hexdigest(), "flannel/v0.26.7/kube-flannel.yml"
    )
    monkeypatch.setattr("mlops_infra.phases.addon.declaration.artifact", lambda *_: pinned)
    site.put("/raw.githubusercontent.com/x/v0.26.7/kube-flannel.yml", manifest)

    kubernetes = debs(
        tmp_path / "kubernetes", "kubelet=1.31.3-1.1", "kubelet=1.31.4-1.1", "kubeadm=1.31.4-1.1", "kubectl=1.31.4-1.1",
        "cri-tools=1.31.0-1.1", "cri-tools=1.31.1-1.1", "kubernetes-cni=1.5.1-1.1",
    )  # fmt: skip
    root = "/pkgs.k8s.io/core:/stable:/v1.31/deb"
    index = packages_index(kubernetes).replace("Filename: ./", "Filename: amd64/").encode()
    site.put(f"{root}/Packages", index)
    site.put(f"{root}/InRelease", key.clearsign(release({"Packages": index})))
    site.put(f"{root}/Release.key", key.armoured())
    for deb in kubernetes.glob("*.deb"):
        site.put(f"{root}/amd64/{deb.name}", deb.read_bytes())

    docker = debs(tmp_path / "docker", "containerd.io=1.7.26-1", "containerd.io=1.7.27-1")
    publish_docker(site, key, "debian", "trixie", docker)
    for reference in IMAGES:
        registry, _, rest = reference.partition("/")
        name, _, tag = rest.rpartition(":")
        site.image(registry, name, tag)
    return site


def plan() -> MirrorPlan:
    return MirrorPlan(components=frozenset({"kubernetes", "containerd", "flannel"}), codenames=("trixie",))


# The version of pause is the one that kubeadm names, not that of the plan.
IMAGES = tuple(image.replace("/pause:3.10", "/pause:3.10.1") for image in plan().images)


def test_an_etcd_without_etcdutl_comes_with_one_that_has_it(request, tmp_path, monkeypatch):
    monkeypatch.setitem(globals(), "KUBEADM", KUBEADM.replace("3.5.24-0", "3.6.4-0"))
    world = request.getfixturevalue("world")
    for tag in ("3.6.4-0", "3.6.5-0"):
        world.image("registry.k8s.io", "etcd", tag)
    facts = build_mirror(tmp_path / "mirror", None, "upstream", plan().with_components("etcd"), world.homes)
    assert {"registry.k8s.io/etcd:3.6.4-0", "registry.k8s.io/etcd:3.6.5-0"} <= set(facts.images)


def test_a_mirror_is_built_from_public_sites(world: Upstream, tmp_path: Path) -> None:
    facts = build_mirror(tmp_path / "lab" / "mirror", None, "upstream", plan(), world.homes)
    assert facts.source == "upstream"
    assert set(facts.images) == set(IMAGES)
    assert facts.files == ("flannel/v0.26.7/kube-flannel.yml", "image-digests.json")
    digests = json.loads((facts.directory / "files/image-digests.json").read_text())
    assert digests == {
        f"{r.repository}:{r.tag}": digest(world.documents[f"/{r.registry}/v2/{r.name}/manifests/{r.tag}"])
        for r in map(split_reference, IMAGES)
    }
    assert "cri-tools_1.31.1-1.1_amd64.deb" in facts.packages["trixie"]
    assert "containerd.io_1.7.27-1_amd64.deb" in facts.packages["trixie"]
    assert "kubelet_1.31.3-1.1_amd64.deb" not in facts.packages["trixie"]
    lock = {one["what"]: one for one in json.loads((facts.directory / "lock.json").read_text())}
    kubelet = lock["package kubelet_1.31.4-1.1_amd64.deb"]
    stored = facts.directory / "apt/trixie/kubelet_1.31.4-1.1_amd64.deb"
    assert kubelet["sha256"] == hashlib.sha256(stored.read_bytes()).hexdigest()
    assert kubelet["url"] == "https://pkgs.k8s.io/core:/stable:/v1.31/deb/amd64/kubelet_1.31.4-1.1_amd64.deb"
    assert "sha256 pinned" in lock["file flannel/v0.26.7/kube-flannel.yml"]["vouched_for_by"]


def test_a_complete_mirror_is_not_downloaded_again(world: Upstream, tmp_path: Path) -> None:
    made = build_mirror(tmp_path / "lab" / "mirror", None, "upstream", plan(), world.homes)
    world.asked.clear()
    assert ensure_built(made.directory, None, "auto", plan()) == made
    assert world.asked == []


def test_an_interrupted_build_continues(world: Upstream, tmp_path: Path) -> None:
    missing = f"/registry.k8s.io/v2/kube-proxy/manifests/v{plan().versions.kubernetes}"
    kept = world.documents.pop(missing)
    with pytest.raises(MirrorError, match=r"no kube-proxy:v1\.31\.4"):
        build_mirror(tmp_path / "lab" / "mirror", None, "upstream", plan(), world.homes)
    assert not (tmp_path / "lab/mirror/mirror.json").exists()
    world.put(missing, kept, LIST)
    world.asked.clear()
    build_mirror(tmp_path / "lab" / "mirror", None, "upstream", plan(), world.homes)
    fetched = [path for path in world.asked if path.endswith(".deb") or path.startswith("/store")]
    assert all("kube-proxy" in path or "pause" in path or "ghcr.io" in path for path in fetched), fetched


def test_a_package_that_differs_from_its_index_is_refused(world: Upstream, tmp_path: Path) -> None:
    world.put("/pkgs.k8s.io/core:/stable:/v1.31/deb/amd64/kubelet_1.31.4-1.1_amd64.deb", b"!<arch>\nsomething else")
    with pytest.raises(MirrorError, match="does not have the expected digest"):
        build_mirror(tmp_path / "lab" / "mirror", None, "upstream", plan(), world.homes)


def test_an_index_that_differs_from_its_release_is_refused(world: Upstream, tmp_path: Path) -> None:
    world.put("/pkgs.k8s.io/core:/stable:/v1.31/deb/Packages", b"Package: evil\n")
    with pytest.raises(MirrorError, match="does not have the digest in InRelease"):
        build_mirror(tmp_path / "lab" / "mirror", None, "upstream", plan(), world.homes)


def test_a_repository_signed_by_another_key_is_refused(
    world: Upstream, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upstream, "KUBERNETES_FINGERPRINT", "A" * 40)
    with pytest.raises(MirrorError, match="not signed by the pinned key"):
        build_mirror(tmp_path / "lab" / "mirror", None, "upstream", plan(), world.homes)


@pytest.mark.parametrize(
    ("published", "signed_in", "refusal"),
    [
        ("expired", 2023, ""),
        ("expired", 2025, "signed after its key had expired"),
        ("revoked", 2023, "is revoked"),
        ("revoked and expired", 2023, "is revoked"),
    ],
)
def test_an_expired_key_counts_if_it_signed_in_time_and_is_not_revoked(
    world, monkeypatch, published, signed_in, refusal
):
    signer = Signer()
    expires = datetime(2024, 1, 1, tzinfo=UTC) if "expired" in published else None
    monkeypatch.setattr(upstream, "KUBERNETES_FINGERPRINT", signer.fingerprint)
    root = "/pkgs.k8s.io/core:/stable:/v1.31/deb"
    text = release({"Packages": world.documents[f"{root}/Packages"]}).decode()
    world.put(f"{root}/InRelease", signer.clearsign(text, at=datetime(signed_in, 1, 1, tzinfo=UTC)))
    world.put(
        f"{root}/Release.key", signer.revoked_key(expires) if "revoked" in published else signer.public_key(expires)
    )
    repository = upstream.kubernetes_repository("1.31.4")
    if refusal:
        with pytest.raises(MirrorError, match=refusal):
            repository.packages(world.homes)
    else:
        assert pick(repository.packages(world.homes), "kubeadm").version == "1.31.4-1.1"


@pytest.fixture
def archive(world: Upstream, key: SigningKey, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Returns a function that publishes a stand-in for Ubuntu's archive, whose keyring has a second key."""
    monkeypatch.setattr(ubuntu, "FINGERPRINT", UBUNTU.fingerprint)
    monkeypatch.setattr(debian, "PAUSES", ())
    root = "/archive.ubuntu.com/ubuntu"
    contents = {
        "noble": {"main": ("haproxy=2.8.5-1ubuntu3", "libssl3t64=3.0.13-0ubuntu3"), "universe": ("age=1.1.1-1",)},
        "noble-updates": {"main": ("haproxy=2.8.16-0ubuntu0.24.04.1",), "universe": ()},
        "noble-security": {"main": ("libssl3t64=3.0.13-0ubuntu3.6",), "universe": ()},
    }

    def publish(signer: Signer = UBUNTU) -> None:
        other = Signer() if signer is UBUNTU else signer
        world.put(f"{root}/project/ubuntu-archive-keyring.gpg", other.public_packets() + UBUNTU.public_packets())
        for suite, components in contents.items():
            parts = {}
            for component, named in components.items():
                folder = debs(tmp_path / suite / component, *named)
                index = packages_index(folder).replace("Filename: ./", f"Filename: pool/{component}/")
                index = index.replace("Package: haproxy\n", "Package: haproxy\nDepends: libssl3t64\n")
                parts[f"{component}/binary-amd64/Packages"] = index.encode()
                parts[f"{component}/binary-amd64/Packages.gz"] = gzip.compress(index.encode())
                for deb in folder.glob("*.deb"):
                    world.put(f"{root}/pool/{component}/{deb.name}", deb.read_bytes())
            for name, content in parts.items():
                world.put(f"{root}/dists/{suite}/{name}", content)
            head = f"Suite: {suite}\nCodename: noble\nDate: Thu, 25 Apr 2024 15:10:33 UTC\nComponents: main universe\n"
            world.put(f"{root}/dists/{suite}/InRelease", signer.clearsign(head + release(parts).decode()))
        docker = debs(tmp_path / "docker-noble", "containerd.io=1.7.27-1~ubuntu.24.04~noble")
        publish_docker(world, key, "ubuntu", "noble", docker)

    return publish


def test_ubuntu_is_added_from_its_pockets_and_the_other_release_stays_listed(world, archive, tmp_path):
    archive()
    build_mirror(tmp_path / "mirror", None, "upstream", plan(), world.homes)
    facts = build_mirror(tmp_path / "mirror", None, "upstream", plan().for_releases("noble"), world.homes)
    assert facts.codenames == ("trixie", "noble")
    assert {
        "age_1.1.1-1_amd64.deb",
        "haproxy_2.8.16-0ubuntu0.24.04.1_amd64.deb",
        "libssl3t64_3.0.13-0ubuntu3.6_amd64.deb",
        "containerd.io_1.7.27-1~ubuntu.24.04~noble_amd64.deb",
        "kubelet_1.31.4-1.1_amd64.deb",
    } <= set(facts.packages["noble"])
    lock = (tmp_path / "mirror/lock.json").read_text()
    assert "linux/ubuntu/dists/noble" in lock and "linux/debian/dists/trixie" in lock


def test_an_ubuntu_archive_that_another_key_of_the_keyring_signed_is_refused(world, archive, tmp_path):
    archive(Signer())
    with pytest.raises(MirrorError, match="package lists of Ubuntu noble") as caught:
        build_mirror(tmp_path / "mirror", None, "upstream", plan().for_releases("noble"), world.homes)
    assert "is not signed" in caught.value.details


def test_the_option_names_the_releases_and_a_later_build_keeps_them(world, archive, tmp_path, monkeypatch, capsys):
    archive()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("mlops_infra.mirror.MirrorPlan.of_defaults", plan)
    command = ["mirror", "build", "m", "--from=upstream", "--json"]
    command += [f"--home={public}={url}" for public, url in world.homes.instead.items()]
    assert run([*command, "--release=noble"]) == 0
    assert json.loads(capsys.readouterr().out)["codenames"] == ["noble"]
    (tmp_path / "m/apt/noble/kubelet_1.31.4-1.1_amd64.deb").unlink()
    assert run(command) == 0
    packages = json.loads(capsys.readouterr().out)["packages"]
    assert packages.keys() == {"trixie", "noble"} and "kubelet_1.31.4-1.1_amd64.deb" in packages["noble"]
    assert run([*command, "--release=24.04"]) == 1
    assert "jammy, noble, resolute" in capsys.readouterr().err


def test_an_image_keeps_the_digest_of_its_index(site: Upstream, tmp_path: Path) -> None:
    index = site.image("registry.k8s.io", "pause", "3.10")
    store = RegistryStore(tmp_path / "registry")
    client = RegistryClient(site.homes, tmp_path / "downloads")
    assert client.mirror("registry.k8s.io/pause:3.10", store) == digest(index)
    revisions = tmp_path / "registry/docker/registry/v2/repositories/registry.k8s.io/pause/_manifests/revisions/sha256"
    assert len(list(revisions.iterdir())) == 2
    assert not any("0" * 64 in path for path in site.asked)


def test_a_token_is_not_sent_to_a_redirect_target(site: Upstream, tmp_path: Path) -> None:
    site.image("registry.k8s.io", "pause", "3.10")
    client = RegistryClient(site.homes, tmp_path / "downloads")
    client.mirror("registry.k8s.io/pause:3.10", RegistryStore(tmp_path / "registry"))
    assert any(path.startswith("/store") for path in site.asked)
    assert site.leaked == []


def test_a_layer_with_a_wrong_digest_is_refused(site: Upstream, tmp_path: Path) -> None:
    site.image("registry.k8s.io", "pause", "3.10")
    for path in [path for path in site.documents if "/blobs/" in path]:
        site.put(path, b"something else")
    store = RegistryStore(tmp_path / "registry")
    with pytest.raises(MirrorError, match="does not have the expected digest"):
        RegistryClient(site.homes, tmp_path / "downloads").mirror("registry.k8s.io/pause:3.10", store)
    assert store.references() == ()
    assert not list((tmp_path / "downloads").rglob("blob"))


def test_a_token_that_expires_between_layers_is_renewed(site: Upstream, tmp_path: Path) -> None:
    index = site.image("registry.k8s.io", "pause", "3.10")
    site.tokens_expire = True
    client = RegistryClient(site.homes, tmp_path / "downloads")
    assert client.mirror("registry.k8s.io/pause:3.10", RegistryStore(tmp_path / "registry")) == digest(index)
    assert site.asked.count("/token") == 2


def test_only_complete_url_parts_are_replaced() -> None:
    homes = Homes({"https://k8s.io": "http://proxy/k", "https://k8s.io/special": "http://other/s"})
    assert homes.url("https://k8s.io/a") == "http://proxy/k/a"
    assert homes.url("https://k8s.io/special/a") == "http://other/s/a"
    assert homes.url("https://k8s.io.example/a") == "https://k8s.io.example/a"


def test_the_newest_revision_is_selected() -> None:
    def offer(version: str, architecture: str = "amd64") -> IndexedPackage:
        return IndexedPackage("kubelet", version, architecture, "f", "0" * 64)

    offered = [offer("1.31.4-1.1"), offer("1.31.4-1.10"), offer("1.31.40-1.1"), offer("1.31.4-9", "arm64")]
    assert pick(offered, "kubelet", "1.31.4").version == "1.31.4-1.10"
    assert pick(offered, "kubelet").version == "1.31.40-1.1"
    with pytest.raises(MirrorError) as caught:
        pick(offered, "kubelet", "1.30.0")
    assert "1.31.40-1.1" in caught.value.details


def test_the_images_of_add_ons_are_added_and_missing_ones_are_named(site: Upstream, tmp_path: Path) -> None:
    site.image("ghcr.io", "team/app", "1")
    index = site.image("ghcr.io", "team/operand", "2")
    site.put(f"/ghcr.io/v2/team/operand/manifests/{digest(index)}", index, LIST)
    pod = {"containers": [{"image": "ghcr.io/team/app:1"}], "initContainers": [{"image": "ghcr.io/team/gone:1"}]}
    (tmp_path / "pod.json").write_text(
        json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": pod})
    )
    addon = {"name": "a", "manifests": "pod.json", "images": [f"ghcr.io/team/operand@{digest(index)}"]}
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1"}]}
    cluster = reference_cluster({"name": "a", "ssh": {"user": "u"}, "hosts": hosts, "addons": [addon]})
    with pytest.raises(MirrorError) as raised:
        mirror_addons(cluster, tmp_path / "cluster.yaml", tmp_path / "mirror", site.homes, lambda _: None)
    assert raised.value.details == "ghcr.io/team/gone:1: ghcr.io has no team/gone:1"
    assert MirrorLayout(tmp_path / "mirror").registry.references() == (
        "ghcr.io/team/app:1",
        "ghcr.io/team/operand:latest",
    )
