"""Preflight of images, with the real bash and openssl. A proxy leads every public name to a local registry."""

import os
import shutil
import subprocess
from base64 import b64encode
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from download_servers import TOKEN, serving

from mlops_infra.app.downloads.images import image_findings
from mlops_infra.core import Secret
from mlops_infra.phases.preflight.needs import ImageNeed
from reference_platform import reference_cluster

pytestmark = pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")

IMAGE = "docker.io/library/app:v1.2.0"
DIGEST = "sha256:" + "a" * 64


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    file = tmp_path_factory.mktemp("tls") / "both.pem"
    names = "subjectAltName=DNS:registry-1.docker.io,IP:127.0.0.1"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout -"
    file.write_bytes(subprocess.run([*request.split(), "-addext", names], check=True, capture_output=True).stdout)
    return file


@pytest.fixture
def world(certificate):
    with serving(certificate) as hub, serving() as mirror, serving() as proxy:
        hub.wants_token, proxy.tunnel_to = True, urlsplit(hub.url).port
        made = SimpleNamespace(hub=hub, mirror=mirror, proxy=proxy, trusted=certificate, nodes={}, scripts=[])

        def run(host, script):
            made.scripts.append(script)
            if "crictl" in script:
                return made.nodes.get(host, "")
            environment = {**os.environ, "SSL_CERT_FILE": str(made.trusted)}
            return subprocess.check_output(["sh"], input=script, env=environment, text=True)

        def findings(image=IMAGE, *, mirrors=None, login="", everywhere=True, adopted=False):
            hosts = {
                "masters": [{"name": "m1", "address": "10.0.0.11", "adopted": adopted}],
                "workers": [{"name": "w1", "address": "10.0.0.21"}],
            }
            settings = {"host": {"http_proxy": proxy.url}, "mirrors": {"registries": mirrors or {}}}
            cluster = reference_cluster({"name": "c", "ssh": {"user": "ops"}, "hosts": hosts, **settings})
            logins = {urlsplit(mirror.url).netloc: Secret(login)} if login else {}
            return list(image_findings(cluster, [ImageNeed(image, ("m1", "w1"), everywhere)], logins, run))

        made.findings = findings
        yield made


def severities(findings):
    return [(finding.host, finding.severity) for finding in findings]


REFUSED = [("m1", "refuse"), ("w1", "refuse")]


def test_an_image_is_found_through_the_proxy_with_a_token_and_without_a_pull(world):
    world.hub.images["library/app"] = ["v1.2.0"]
    assert world.findings("app:v1.2.0") == []
    assert ("CONNECT", "registry-1.docker.io:443", "") in world.proxy.asked
    assert [method for method, path, _ in world.hub.asked if "manifests" in path] == ["HEAD", "HEAD"]
    assert not any("crictl" in script for script in world.scripts)


def test_a_missing_image_is_named_with_the_nearest_tags(world):
    world.hub.images["library/app"] = ["v1.10.0", "latest", "v1.1.9", "v0.1.0", "v0.2.0", "v0.3.0"]
    found = world.findings()
    assert severities(found) == REFUSED
    assert found[0].brief == f"the image {IMAGE} cannot be pulled"
    assert found[0].cause == "registry-1.docker.io: not found, it has v0.2.0, v0.3.0, v1.1.9, v1.10.0"


def test_a_digest_counts_and_not_its_tag(world):
    world.hub.images["library/app"] = ["v1.2.0"]
    assert "its tag v1.2.0 has another digest" in world.findings(f"{IMAGE}@{DIGEST}")[0].cause
    world.hub.images["library/app"] = [DIGEST]
    assert world.findings(f"{IMAGE}@{DIGEST}") == []


@pytest.mark.parametrize(("registry", "path"), [("docker.io", ""), ("_default", "/"), ("docker.io", "/v2/hub")])
def test_the_mirror_is_asked_first_and_directly(world, registry, path):
    world.mirror.images[f"{'hub/' * ('hub' in path)}library/app"] = ["v1.2.0"]
    assert world.findings(mirrors={registry: world.mirror.url + path}) == []
    base = path.rstrip("/") or "/v2"
    assert world.mirror.asked == [("HEAD", f"{base}/library/app/manifests/v1.2.0?ns=docker.io", "")]
    assert world.proxy.asked == []


def test_what_the_mirror_lacks_comes_from_the_registry_which_does_not_get_its_login(world):
    world.mirror.login, world.hub.images["library/app"] = "ada:secret", ["v1.2.0"]
    assert world.findings(mirrors={"docker.io": world.mirror.url}, login="ada:secret") == []
    assert {authorization for *_, authorization in world.hub.asked} == {"", f"Bearer {TOKEN}"}


def test_without_internet_the_mirror_decides(world):
    world.proxy.tunnel_to = 0
    found = world.findings(mirrors={"docker.io": world.mirror.url})
    assert severities(found) == REFUSED
    assert "it has no tag of this image; registry-1.docker.io: the proxy does not connect to it" in found[0].cause


@pytest.mark.parametrize("wants_token", [False, True])
def test_the_login_of_a_mirror(world, wants_token):
    world.proxy.tunnel_to, world.mirror.wants_token = 0, wants_token
    world.mirror.login, world.mirror.images["library/app"] = "ada:secret", ["v1.2.0"]
    assert world.findings(mirrors={"docker.io": world.mirror.url}, login="ada:secret") == []
    found = world.findings(mirrors={"docker.io": world.mirror.url}, login="ada:mistyped")
    assert severities(found) == REFUSED
    assert "mirrors.credentials" in found[0].remedy and "mistyped" not in repr(found)


def test_a_redirect_is_followed_without_the_login(world):
    world.mirror.redirect, world.hub.wants_token = world.hub.url, False
    world.hub.images["library/app"] = ["v1.2.0"]
    assert world.findings(mirrors={"docker.io": world.mirror.url}, login="ada:secret") == []
    assert [authorization for *_, authorization in world.hub.asked] == [""]
    assert world.proxy.asked == []


@pytest.mark.parametrize("status", [401, 403, 429, 503])
def test_an_answer_that_proves_nothing_is_a_warning(world, status):
    world.hub.status = status
    (found,) = world.findings(mirrors={"docker.io": world.mirror.url})
    assert found.severity == "warn" and f"HTTP {status}" in found.brief


def test_a_registry_that_cannot_be_asked_is_a_warning(world):
    world.trusted = os.devnull
    (found,) = world.findings()
    assert found.severity == "warn" and "does not trust its certificate" in found.brief
    world.proxy.tunnel_to = 0
    assert severities(world.findings()) == [("m1", "warn")]


def test_a_certificate_for_another_name_is_not_trusted(world):
    world.hub.images["app"] = ["1"]
    assert "hostname mismatch" in world.findings("ghcr.io/app:1")[0].brief.lower()


def test_a_node_that_has_the_image_needs_no_registry(world):
    world.nodes["m1"] = f"image {IMAGE}\n"
    assert severities(world.findings()) == [("w1", "refuse")]
    assert world.findings(everywhere=False) == []


def test_a_node_that_may_have_other_registries_is_not_refused(world):
    world.nodes["w1"] = "settings docker.io\n"
    assert severities(world.findings()) == [("m1", "refuse"), ("w1", "warn")]
    assert severities(world.findings(adopted=True)) == [("m1", "warn"), ("w1", "warn")]


def test_the_time_limit_follows_the_scale_and_a_refusal_after_it_names_the_setting():
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.11"}]}
    settings = {"timeouts": {"scale": 3}, "mirrors": {"registries": {"docker.io": "http://mirror.test"}}}
    cluster = reference_cluster({"name": "c", "ssh": {"user": "ops"}, "hosts": hosts, **settings})

    def run(_, script):
        """A prepared answer: the mirror says 404, and the registry nothing."""
        assert "crictl" in script or "timeout 45 " in script
        return "0 124  \n" if " tls -connect" in script else f"0 0 {b64encode(b'HTTP/1.1 404 No').decode()} \n"

    (found,) = image_findings(cluster, [ImageNeed(IMAGE, ("m1",))], {}, run)
    assert "no response within 45 s" in found.cause and "timeouts.scale" in found.remedy
    (found,) = image_findings(cluster, [ImageNeed(IMAGE, ("m1",))], {}, run, is_lab=True)
    assert "mlops-infra --lab mirror build" in found.remedy
