"""What MLflow's server does with the files of `mlops`, as MLflow's own client sees it."""

import hashlib
import json
import random
import sys
from pathlib import Path

import pytest
from ml_site import User, install, ml_platform

from mlops_infra.client.pod.snapshot import PACK_SIZE

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(6000)]

FILES = "/api/2.0/mlflow-artifacts/artifacts"
LARGE = random.Random(0).randbytes(2 * PACK_SIZE + 5)


def digest(content):
    return hashlib.sha256(content).hexdigest()


MODEL = {"MLmodel": digest(b"flavors: {}\n"), "weights": digest(LARGE)}


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with ml_platform(tmp_path_factory.mktemp("artifacts")) as built:
        yield built


@pytest.fixture(scope="module")
def client_of(lab, tmp_path_factory):
    """Gives a new grant, as a function that calls those of ml_artifacts_client.py."""
    packages = install(tmp_path_factory.mktemp("client"), "mlflow-skinny==3.18.0")
    program, grants = [*packages, sys.executable, Path(__file__).with_name("ml_artifacts_client.py")], []

    def granted(name, role):
        grants.append(user := User.granted(lab, name, role))

        def call(*words):
            done = user.run(*program, *words)
            assert done.returncode == 0, done.stderr[-3000:]
            return json.loads(done.stdout)

        return call

    yield granted
    lab("access", "revoke", *(user.id for user in grants), "--yes")


@pytest.fixture(scope="module")
def operator(client_of):
    return client_of("artifacts-operator", "operator")


@pytest.fixture(scope="module")
def viewer(client_of):
    return client_of("artifacts-viewer", "viewer")


@pytest.fixture(scope="module")
def experiment(viewer):
    """Its viewer manages it."""
    return viewer("new_experiment")


@pytest.fixture(scope="module")
def saved(operator, experiment):
    return operator("saved_run", experiment)


def test_the_last_snapshot_is_shown_beside_real_objects(operator, viewer, saved):
    run, artifacts = saved
    assert viewer("listed", run).keys() == {"mlops.json", "outputs", "snapshots"}
    operator("put", f"{artifacts}/outputs/clash", "the real one")
    assert viewer("listed", run, "outputs/best") == {"outputs/best/MLmodel": 12, "outputs/best/weights": len(LARGE)}
    assert viewer("downloaded", f"runs:/{run}/outputs") == {
        **dict.fromkeys(("model", "best", "nothing")),
        **{f"{folder}/{name}": content for folder in ("model", "best") for name, content in MODEL.items()},
        "50~25.txt": digest(b"half"),
        "empty": digest(b""),
        "clash": digest(b"the real one"),
    }


def test_a_client_that_asks_for_a_presigned_url_gets_the_file(viewer, saved):
    uri = f"runs:/{saved[0]}/outputs/model/weights"
    assert viewer("downloaded", uri, "MLFLOW_ENABLE_PROXY_MULTIPART_DOWNLOAD") == {".": digest(LARGE)}


def test_a_folder_of_the_view_can_be_a_model(operator, saved):
    assert operator("downloaded", operator("registered", saved[0])) == MODEL


def test_every_route_sends_files_and_ranges(viewer, saved):
    run, artifacts = saved
    routes = (f"{FILES}/{artifacts}/", f"/ajax-{FILES[1:]}/{artifacts}/", f"/get-artifact?run_uuid={run}&path=")
    for route in routes:
        file = f"GET {route}outputs/model/weights"
        parts = (f"{file} bytes=7-{PACK_SIZE + 7}", f"{file} bytes=-3", f"{file} bytes={len(LARGE)}-")
        missing = (f"GET {route}outputs/{name}" for name in ("earlier", "passwords", "model", "model/up/empty"))
        whole, middle, end, *refused = viewer("answers", file, *parts, *missing)
        assert whole == [200, digest(LARGE)]
        assert (middle, end) == ([206, digest(LARGE[7 : PACK_SIZE + 8])], [206, digest(LARGE[-3:])])
        assert [status for status, _ in refused] == [416, 404, 404, 404, 404]


def test_damage_is_an_error_and_stays_in_its_folder(operator, experiment):
    run, artifacts = operator("saved_run", experiment)
    packs = operator("listed", run, "snapshots/packs-0")
    (last,) = (pack for pack, size in packs.items() if size < PACK_SIZE)
    file = f"GET {FILES}/{artifacts}/outputs"
    _, large, small = operator(
        "answers", f"DELETE {FILES}/{artifacts}/{last}", f"{file}/model/weights", f"{file}/clash"
    )
    assert large == [0, "broken off"] and small[0] == 503
    operator("put", f"{artifacts}/snapshots/0-10.json.gz", "no list")
    operator("put", f"{artifacts}/outputs/own", "real")
    ((status, text),) = operator("answers", f"GET {FILES}?path={artifacts}/outputs")
    assert status == 400 and "damaged" in text
    assert operator("downloaded", f"runs:/{run}/outputs/own") == {".": digest(b"real")}
