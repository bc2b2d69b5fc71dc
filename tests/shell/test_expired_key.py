"""`host.accept_expired_keys` with the real apt. A local server stands in for pkgs.k8s.io."""

import hashlib
import shutil
import subprocess
import sys
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from sandbox import needs_root

from mlops_infra.app.downloads.packages import read_offer
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.site import local_index, signing_keys
from mlops_infra.app.site.context import open_site
from mlops_infra.engine.manifest import manifest_change
from mlops_infra.errors import InfraError
from mlops_infra.mirror.apt_repository import packages_index
from mlops_infra.mirror.deb import Deb, DebFile
from mlops_infra.operations.patch import Updates
from mlops_infra.phases.host import distribution, phase
from mlops_infra.phases.preflight.needs import PackageNeed
from mlops_infra.resources import Packages, Removals, claimed_paths
from openpgp_writer import Signer

pytestmark = pytest.mark.tools

SIGNER = Signer()
EXPIRY = datetime(2024, 11, 2, tzinfo=UTC)
SIGNED = datetime(2024, 10, 1, tzinfo=UTC)
PUBLIC = "https://pkgs.k8s.io"
LOCAL = "http://127.0.0.1:8000"
KUBEADM = DebFile("/usr/bin/kubeadm", b"#!/bin/sh\necho registry.k8s.io/etcd:3\n", 0o755)
SITE = """\
name: site
ssh: {{user: ops}}
hosts:
  masters: [{{name: m1, address: 10.0.0.11}}]
versions: {{kubernetes: {version}}}
host: {{accept_expired_keys: [{accepted}]}}
"""
SERVER = """
import http.server

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/cdn/"):
            self.path = self.path.removeprefix("/cdn")
            return super().do_GET()
        self.send_response(302)
        self.send_header("Location", "/cdn" + self.path)
        self.send_header("Content-Length", "0")
        self.end_headers()

server = http.server.HTTPServer(("127.0.0.1", 8000), Handler)
print("ready", flush=True)
server.serve_forever()
"""


@pytest.fixture
def site(tmp_path, monkeypatch):
    """The repositories as files, and a workstation that reads them."""

    def publish(version, key=None, signer=SIGNER, at=SIGNED, signature_version=4):
        root = tmp_path / f"www/core:/stable:/v{version.rpartition('.')[0]}/deb"
        (root / "amd64").mkdir(parents=True, exist_ok=True)
        deb = Deb("kubeadm", f"{version}-1.1", "stand-in", (KUBEADM,)).write(root / "amd64")
        index = packages_index(root / "amd64").replace("Filename: ./", "Filename: amd64/").encode()
        sums = f"{hashlib.sha256(index).hexdigest()} {len(index)} Packages"
        (root / "Packages").write_bytes(index)
        release = f"Date: {at:%a, %d %b %Y %T} UTC\nSHA256:\n {sums}"
        (root / "InRelease").write_bytes(signer.clearsign(release, signature_version, at))
        (root / "Release.key").write_bytes(key or signer.public_key(EXPIRY))
        return deb

    def document(url, _deadline=0):
        file = tmp_path / "www" / url.removeprefix(f"{PUBLIC}/")
        if not file.exists():
            raise InfraError(f"Could not fetch {url}")
        return file.read_bytes()

    def repository(version, accepted="kubernetes"):
        (tmp_path / "cluster.yaml").write_text(SITE.format(version=version, accepted=accepted))
        context = open_site(tmp_path / "cluster.yaml")
        made.cluster = context.cluster
        (step,) = phase.hosts_phase(context.cluster, phase_context(context)).steps
        (found,) = (one for one in step.resources if one.id == "apt-repository:kubernetes")
        return replace(found, uri=found.uri.replace(PUBLIC, LOCAL))

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(distribution, "KUBERNETES_FINGERPRINT", SIGNER.fingerprint)
    monkeypatch.setattr(phase, "DOCKER_KEY", replace(phase.DOCKER_KEY, source="docker.asc", fingerprint=None))
    (tmp_path / "docker.asc").write_bytes(SIGNER.public_key())
    monkeypatch.setattr(signing_keys, "_download", document)
    monkeypatch.setattr(local_index, "Homes", lambda: SimpleNamespace(document=document))
    made = SimpleNamespace(publish=publish, repository=repository)
    return made


@pytest.fixture
def host(sandbox, tmp_path):
    """A host without other sources, in whose network the repositories are served."""
    sandbox.run("rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists; ip link set lo up")
    (tmp_path / "www").mkdir()
    (network,) = (word for word in sandbox.argv("") if word.startswith("--net="))
    command = ["nsenter", network, sys.executable, "-c", SERVER]
    with (
        (tmp_path / "requests").open("w") as log,
        subprocess.Popen(command, cwd=tmp_path / "www", stdout=subprocess.PIPE, stderr=log) as server,
    ):
        assert server.stdout.readline() == b"ready\n"
        yield sandbox
        server.kill()


def kubeadm(version):
    return Packages("kubeadm", {"kubeadm": f"{version}-*"}, hold=True)


@needs_root
def test_a_host_installs_patches_upgrades_and_returns_to_the_renewed_key(site, host, tmp_path):
    site.publish("1.34.1")
    first = site.repository("1.34.1")
    host.converge(first)
    host.converge(kubeadm("1.34.1"))
    assert "W:" not in host.run("apt-get update --error-on=any 2>&1")
    latest = Updates().latest()
    assert host.observe([latest]).value(latest).rc == 0
    assert "trusted" not in host.run("cat /etc/apt/sources.list.d/kubernetes.sources").lower()

    shutil.rmtree(tmp_path / "cache")
    of_another_workstation = site.repository("1.34.1")
    assert of_another_workstation.index.key != first.index.key
    assert host.diff(of_another_workstation) is None

    site.publish("1.35.2", at=datetime(2024, 9, 1, tzinfo=UTC))
    second = site.repository("1.35.2")
    host.converge(second)
    host.converge(kubeadm("1.35.2"))
    requests = (tmp_path / "requests").read_text().splitlines()
    assert requests and all(".deb " in line for line in requests)

    site.publish("1.35.2", key=SIGNER.public_key())
    assert site.repository("1.35.2").index is None
    ordinary = site.repository("1.35.2", accepted="")
    host.converge(ordinary)
    host.run("mkdir -p /var/lib/mlops-infra")
    removals = Removals(claimed_paths([ordinary]))
    manifest = manifest_change(host.observe(removals.probes()), [first, second], run_id="r", cluster="site")
    assert host.send(host.batch(manifest)).ok
    assert host.send(host.batch(host.diff(removals))).ok
    assert f"URIs: {LOCAL}/" in host.run("cat /etc/apt/sources.list.d/kubernetes.sources")
    host.run("apt-get update --error-on=any && [ ! -e /etc/apt/mlops-infra ]")


@needs_root
def test_apt_refuses_a_package_that_differs_from_the_index(site, host):
    deb = site.publish("1.34.1")
    host.converge(site.repository("1.34.1"))
    deb.write_bytes(deb.read_bytes()[:-1] + b"?")
    reply = host.exchange("apt-get install -y kubeadm")
    assert reply.rc == 100 and "Hash Sum mismatch" in reply.stderr


@needs_root
def test_the_preflight_of_downloads_reads_the_local_index(site, host):
    site.publish("1.34.1")
    repository = site.repository("1.34.1")
    system = SimpleNamespace(os_id="ubuntu", codename="noble", arch="x86_64")
    need = PackageNeed(("m1",), {"kubeadm": "1.34.1-*"}, (repository.on(system),))
    offer = read_offer(site.cluster, need, {}, host.run, "1.34.1")
    assert (offer.lacking, offer.problems, offer.images) == ((), (), ("registry.k8s.io/etcd:3",))


def test_without_the_setting_the_source_is_the_ordinary_one(site):
    site.publish("1.34.1")
    assert site.repository("1.34.1", accepted="").index is None


@pytest.mark.parametrize(
    ("published", "refusal"),
    [
        ({"at": datetime(2024, 11, 3, tzinfo=UTC)}, "signed after its key had expired"),
        ({"signer": Signer()}, "not the pinned one"),
        ({"signer": Signer(), "key": SIGNER.public_key(EXPIRY)}, "is not signed by the pinned key"),
    ],
)
def test_another_signature_is_refused(site, published, refusal):
    site.publish("1.34.1", **published)
    with pytest.raises(InfraError, match=refusal):
        site.repository("1.34.1")


def test_a_key_that_is_revoked_later_is_refused_despite_the_stored_index(site):
    site.publish("1.34.1")
    assert site.repository("1.34.1").index
    site.publish("1.34.1", key=SIGNER.revoked_key(EXPIRY))
    with pytest.raises(InfraError, match="is revoked"):
        site.repository("1.34.1")


@pytest.mark.parametrize("version", [3, 4])
def test_a_workstation_needs_no_gnupg(site, monkeypatch, version):
    site.publish("1.34.1", signature_version=version)
    monkeypatch.setenv("PATH", "")
    assert b"Package: kubeadm" in site.repository("1.34.1").index.packages


def test_a_changed_index_is_refused(site, tmp_path):
    site.publish("1.34.1")
    (release,) = tmp_path.glob("www/**/InRelease")
    release.write_bytes(release.read_bytes().replace(b"Oct", b"Nov", 1))
    with pytest.raises(InfraError, match="is not signed by the pinned key"):
        site.repository("1.34.1")
