"""What each login may do in the real registry, behind the real HAProxy."""

import base64
import hashlib
import http.client
import json
import os
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest
from products import REGISTRY

from local_replica import free_port, haproxy, is_open, until
from ml_cluster import cluster
from mlops_infra.addons.ml.programs.keeper import kept_images
from mlops_infra.addons.ml.registry import gate_config, password_hash

pytestmark = pytest.mark.skipif(not REGISTRY, reason="the lab has built no registry here yet")

VISION = "ada@example.org+vision+0123abcd"
SPEECH = "vision+speech+0123abcd"
"""This person has the name of the other team."""
WRITER = "wes+tools+0123abcd"
NO_TEAM = "vision+0123abcd"
USERS = (VISION, SPEECH, WRITER, NO_TEAM, "nodes", "keeper")
IMAGES = ("vision/train", "vision", "vision/base", "vision/base/more", "gone/train", "train", "visions/train")
MANIFEST = "application/vnd.oci.image.manifest.v1+json"


def digest_of(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


class Gate:
    """`layers` has the digest of a layer that only that repository has."""

    def __init__(self, port):
        self.port = port
        self.layers = {}

    def ask(self, user, method, path, body=b"", *, kind=MANIFEST, password="password", second_user=""):
        """Sends the path as it is spelt."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        try:
            connection.putrequest(method, path)
            for name in filter(None, (user, second_user)):
                login = base64.b64encode(f"{name}:{password}".encode()).decode()
                connection.putheader("Authorization", f"Basic {login}")
            for name, value in {"Content-Type": kind, "Accept": MANIFEST, "Content-Length": len(body)}.items():
                connection.putheader(name, value)
            connection.endheaders(body)
            answer = connection.getresponse()
            return SimpleNamespace(status=answer.status, headers=answer.headers, text=answer.read().decode())
        finally:
            connection.close()

    def push(self, user, image, tag="1"):
        """Returns the answer that ends the push."""
        layer = json.dumps({"os": "linux", "author": os.urandom(8).hex()}).encode()
        begun = self.ask(user, "POST", f"/v2/{image}/blobs/uploads/")
        if begun.status != 202:
            return begun
        sent = self.ask(user, "PATCH", begun.headers["Location"], layer, kind="application/octet-stream")
        assert self.ask(user, "PUT", f"{sent.headers['Location']}&digest={digest_of(layer)}").status == 201
        self.layers.setdefault(image, digest_of(layer))
        return self.put_manifest(user, image, tag, digest_of(layer))

    def put_manifest(self, user, image, tag, layer):
        config = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": layer, "size": 45}
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": []}
        return self.ask(user, "PUT", f"/v2/{image}/manifests/{tag}", json.dumps(manifest).encode())

    def rights(self, user, image):
        """Returns `r` if all ways to read work and `w` for writing. Each way must agree with the others."""
        layer = self.layers[image]
        reads = [
            self.ask(user, method, f"/v2/{image}/{path}")
            for path in ("manifests/1", f"blobs/{layer}", f"blobs/{layer.replace(':', '%3A')}")
            for method in ("GET", "HEAD")
        ]
        reads.append(self.ask(user, "GET", f"/v2/{image}/tags/list?n=5"))
        doomed = self.push("keeper", image, "doomed").headers["Docker-Content-Digest"]
        writes = [
            self.push(user, image, "new"),
            self.put_manifest(user, image, "1", layer),
            self.ask(user, "DELETE", f"/v2/{image}/manifests/{doomed}"),
        ]
        found = ""
        for letter, answers in (("r", reads), ("w", writes)):
            (works,) = {answer.status < 300 for answer in answers}
            if works:
                found += letter
        return found


@pytest.fixture(scope="module")
def start(tmp_path_factory):
    """A function that puts the gate of a platform in front of one registry."""
    folder = tmp_path_factory.mktemp("registry")
    (folder / "htpasswd").write_text("".join(f"{user}:{password_hash('password')}\n" for user in USERS))
    address = f"127.0.0.1:{free_port()}"
    settings = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(folder)}, "delete": {"enabled": True}},
        "auth": {"htpasswd": {"realm": "test", "path": str(folder / "htpasswd")}},
        "http": {"addr": address, "relativeurls": True},
    }
    (folder / "config.yml").write_text(json.dumps(settings))
    processes = [subprocess.Popen([REGISTRY, "serve", folder / "config.yml"], env={"OTEL_TRACES_EXPORTER": "none"})]

    def started(platform):
        gate = Gate(free_port())
        file = folder / f"{gate.port}.cfg"
        file.write_text(gate_config(platform, f"127.0.0.1:{gate.port}", address))
        processes.append(subprocess.Popen([*haproxy(), "-db", "-f", file]))
        until(lambda: is_open(gate.port) and gate.ask("", "GET", "/").status == 200, 30)
        return gate

    yield started
    for process in processes:
        process.kill()
        process.wait()


@pytest.fixture(scope="module")
def gate(start):
    teams = [{"name": name} for name in ("vision", "speech", "tools")]
    made = cluster(ml={"image_writers": ["tools"], "shared_images": ["vision/base", "tools/*"]}, teams=teams)
    ml = made.ml.with_running(replace(made.ml.running, former_teams=("gone",)))
    gate = start(made.model_copy(update={"ml": ml}))
    for image in (*IMAGES, "tools/a/b", "vision/train/blobs/uploads", "vision/base/manifests/x"):
        assert gate.push("keeper", image).status == 201
    return gate


@pytest.mark.parametrize(
    ("image", "expected"),
    [
        ("vision/train", ["rw", "", "", "", "r"]),
        ("vision", ["rw", "", "", "", "r"]),
        ("vision/base", ["rw", "r", "r", "r", "r"]),
        ("vision/base/more", ["rw", "", "", "", "r"]),
        ("vision/base/manifests/x", ["rw", "", "", "", "r"]),
        ("vision/train/blobs/uploads", ["rw", "", "", "", "r"]),
        ("tools/a/b", ["r", "r", "rw", "r", "r"]),
        ("gone/train", ["", "", "", "", "r"]),
        ("train", ["r", "r", "rw", "rw", "r"]),
        ("visions/train", ["r", "r", "rw", "rw", "r"]),
    ],
)
def test_who_reads_and_writes_an_image(gate, image, expected):
    assert [gate.rights(user, image) for user in (VISION, SPEECH, WRITER, NO_TEAM, "nodes")] == expected


@pytest.mark.parametrize(
    ("user", "image", "name"),
    [(SPEECH, "train", "speech/train"), (SPEECH, "vision/train", "speech/train"), (NO_TEAM, "vision/train", "train")],
)
def test_a_refused_push_says_which_name_works(gate, user, image, name):
    assert gate.ask(user, "HEAD", f"/v2/{image}/blobs/{digest_of(b'new')}").status == 404
    (error,) = json.loads(gate.push(user, image).text)["errors"]
    assert error["code"] == "DENIED"
    assert error["message"].endswith(f"Name your own image registry.ml.example.org/{name}")
    assert gate.push(user, name, "2").status == 201


@pytest.mark.parametrize(
    "login",
    [
        {"user": ""},
        {"user": VISION, "password": "wrong"},
        {"user": "keeper", "password": "wrong"},
        {"user": "stranger"},
        {"user": SPEECH, "second_user": VISION},
    ],
)
def test_without_a_valid_login_the_registry_asks_for_one(gate, login):
    for path in ("/v2/", "/v2/vision/train/manifests/1"):
        answer = gate.ask(method="GET", path=path, **login)
        assert answer.status == 401 and answer.headers["WWW-Authenticate"].startswith("Basic")
        assert gate.ask(VISION, "GET", path).status == 200


def test_the_catalogue_is_closed_once_there_are_teams(gate, start):
    assert [gate.ask(user, "GET", "/v2/_catalog?n=9").status for user in USERS] == [403] * 5 + [200]
    without_teams = start(cluster())
    assert "train" in without_teams.ask(NO_TEAM, "GET", "/v2/_catalog").text
    assert without_teams.push(NO_TEAM, "any/name").status == 201
    assert without_teams.push("nodes", "any/name").status == 403


def test_a_master_lists_the_catalogue_while_up_has_not_noted_it(start):
    made = cluster(teams=[{"name": "vision"}])
    ml = made.ml.with_running(replace(made.ml.running, earlier_images=("vision/*",)))
    waiting = start(made.model_copy(update={"ml": ml}))
    assert [waiting.ask(user, "GET", "/v2/_catalog").status for user in ("nodes", VISION)] == [200, 403]


@pytest.mark.parametrize(
    "path",
    [
        "/v2/%76ision/train/manifests/1",
        "/v2/vision%2Ftrain/manifests/1",
        "/v2/speech/../vision/train/manifests/1",
        "/v2/speech/%2e%2e/vision/train/manifests/1",
        "/v2//vision/train/manifests/1",
        "//v2/vision/train/manifests/1",
        "/v2/./vision/train/manifests/1",
        "/v2/vision/train/manifests/1/",
        "/v2/Vision/train/manifests/1",
        "/v2/%5Fcatalog",
        "/v2/_catalog/",
    ],
)
def test_no_other_spelling_reaches_the_registry(gate, path):
    answer = gate.ask(SPEECH, "GET", path)
    assert answer.status == 404 and "no such address" in answer.text


@pytest.mark.parametrize(
    ("query", "form"),
    [
        ("mount={}&from=vision/train", ""),
        ("mount={}&from=vision%2Ftrain", ""),
        ("mount={}&%66rom=vision/train", ""),
        ("mount={}&%66rom=vision/train&from=train", ""),
        ("mount={}&from=train%26from=vision/train", ""),
        ("mount={}&from=train/../vision/train", ""),
        ("mount={}&from=train", "from=vision/train"),
        ("", "mount={}&from=vision/train"),
    ],
)
def test_a_layer_of_another_team_cannot_be_mounted(gate, query, form):
    layer = gate.layers["vision/train"]
    path = f"/v2/speech/loot/blobs/uploads/?{query.format(layer)}"
    answer = gate.ask(SPEECH, "POST", path, form.format(layer).encode(), kind="application/x-www-form-urlencoded")
    assert answer.status == 202
    assert gate.put_manifest(SPEECH, "speech/loot", "1", layer).status == 400
    assert gate.ask(SPEECH, "GET", f"/v2/speech/loot/blobs/{layer}").status == 404


@pytest.mark.parametrize(
    ("user", "target", "source"),
    [(VISION, "vision/b", "vision/train"), (SPEECH, "speech/b", "vision/base"), (SPEECH, "speech/b", "train")],
)
def test_a_layer_that_may_be_pulled_is_mounted(gate, user, target, source):
    query = f"from={source}&mount={gate.layers[source]}".replace("/", "%2F").replace(":", "%3A")
    assert gate.ask(user, "POST", f"/v2/{target}/blobs/uploads/?{query}").status == 201


def test_the_images_of_a_former_team_are_deleted_but_not_those_that_it_shares(gate):
    names = ("left/a", "left/b/c", "left/shared", "lefty/a")
    for name in names:
        gate.push("keeper", name)
        gate.put_manifest("keeper", name, "also", gate.layers[name])
    api = SimpleNamespace(call=lambda *_: {"data": {"login": base64.b64encode(b"keeper:password")}})
    rules = {"url": f"http://127.0.0.1:{gate.port}", "owners": ["left"], "shared": ["left/shared"]}
    for _ in range(2):
        kept_images.delete_of_team(api, {"teams": [], "registry": rules}, "left")
    assert [gate.ask("keeper", "GET", f"/v2/{name}/manifests/also").status for name in names] == [404, 404, 200, 200]
