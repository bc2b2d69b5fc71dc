"""What MLflow's server does with the files of `mlops`, as MLflow's own client sees it."""

import hashlib
import json
import random
import shlex
import sys
from pathlib import Path
from unittest.mock import ANY

import pytest
from ml_site import User, install

from mlops_infra.pod.snapshots.snapshot import PACK_SIZE

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(6000),
    pytest.mark.covers("addons/ml/collect.py", "addons/ml/programs/server", "pod/snapshots"),
    pytest.mark.independent,
]

FILES = "/api/2.0/mlflow-artifacts/artifacts"
LARGE = random.Random(0).randbytes(2 * PACK_SIZE + 5)


def digest(content):
    return hashlib.sha256(content).hexdigest()


MODEL = {"MLmodel": digest(b"flavors: {}\n"), "weights": digest(LARGE)}


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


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
    lab.json("access", "revoke", *(user.id for user in grants), "--yes")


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


def test_a_viewer_changes_nothing_of_mlops_in_their_own_experiment(operator, viewer, experiment, saved):
    run, artifacts = saved
    folders = [f"{experiment}/code", f"{experiment}/versions"]
    folders += (f"{artifacts}/{name}" for name in ("snapshots", "outputs", "logs"))
    files = [f"{artifacts}/mlops.json", f"{artifacts}/requirements.lock", *(f"{folder}/a" for folder in folders)]
    odd = [f"{experiment}/{name}/a" for name in ("/code", "%2563ode", "%252E/code", "code%252Fb", "%255Ccode")]
    above = [experiment, f"{experiment}/{run}", f"{artifacts}/"]
    asked = [f"PUT {route}/{path}" for route in (FILES, f"/ajax-{FILES[1:]}") for path in (*files, *odd)]
    asked += (f"DELETE {FILES}/{path}" for path in (*folders, *files, *above))
    multipart = "POST /api/2.0/mlflow-artifacts/mpu"
    asked += (f"{multipart}/{step}/{folder}" for step in ("create", "complete", "abort") for folder in folders)
    asked.append(f"POST /ajax-api/2.0/mlflow/upload-artifact?run_uuid={run}&path=mlops.json")
    for request, (status, text) in zip(asked, viewer("answers", *asked), strict=True):
        assert status == 403 and "Only an operator" in text, request
    assert operator("answers", f"PUT {FILES}/{files[2]}", f"DELETE {FILES}/{files[2]}") == [[200, ANY], [200, ANY]]


def test_a_viewer_logs_to_their_own_run(viewer, experiment):
    run, artifacts = viewer("new_run", experiment)
    usual = ("snapshots/epoch-1.txt", "outputs/a.txt", "logs/a.txt", "requirements.lock", "code/train.py")
    ours = ("mlops.json", "snapshots/0-0.json.gz")
    assert viewer("logged", run, *usual, *ours).keys() == set(ours)
    assert viewer("answers", f"DELETE {FILES}/{artifacts}") == [[200, ANY]]


def test_collect_deletes_only_what_nothing_refers_to(lab, operator):
    def present(*paths):
        return [status == 200 for status, _ in operator("answers", *(f"GET {FILES}/{path}" for path in paths))]

    def as_if_all_were_old(*words):
        package = "mlops_infra.addons.ml.programs.server"
        later = f"import runpy; from {package} import unused; unused.SPARED_SECONDS = 0; "
        later += f"runpy.run_module('{package}.admin', run_name='__main__')"
        return lab.kubectl(
            shlex.join(["-n", "mlops-ml", "exec", "deployment/mlflow", "--", "python", "-c", later, *words])
        )

    experiment = operator("new_experiment")
    (_, kept), (run, unused) = operator("stored_code", experiment), operator("stored_code", experiment)
    operator("put", version := f"{experiment}/versions/a1234567.tar.gz", "archive")
    operator("delete_run", run)
    done = lab.json("ml", "collect", "--yes")
    assert done["deleted"]["runs"]["count"] >= 1 and not done["problems"]
    assert all(present(*kept, *unused, version)), "they are younger than a day"
    assert json.loads(as_if_all_were_old("plan-sweep"))["deleted"]["versions"]["count"] >= 1
    as_if_all_were_old("collect")
    assert present(*kept, version, *unused) == [True, True, True, False, False]
