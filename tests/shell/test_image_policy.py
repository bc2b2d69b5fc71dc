"""Which images a real API server admits in users' namespaces."""

import json

import pytest
from api_server import needs_binaries, start_api_server
from platform_lab import wait_for
from sandbox import Sandbox

from ml_cluster import cluster
from mlops_infra.addons.ml.registry import policy_objects
from mlops_infra.client.base.session import refusal_in

pytestmark = [*needs_binaries, pytest.mark.long]

KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
HOST = "registry.ml.example.org"
THEIRS = f"{HOST}/vision/train:1"
OURS = f"{HOST}/speech/train:1"
DIGEST = f"sha256:{'a' * 64}"
REFUSED = "belongs to another team"


def kubectl(master, words, manifest=None):
    return master.exchange(f"{KUBECTL} {words} 2>&1", json.dumps(manifest).encode()).stdout.decode()


def containers(image, name="main"):
    return [{"name": name, "image": image}]


def pod(**spec):
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "x"},
        "spec": {"containers": containers("a"), **spec},
    }


def try_out(master, manifest, namespace="speech"):
    return kubectl(master, f"-n {namespace} create --dry-run=server -f -", manifest)


@pytest.fixture(scope="module")
def master():
    made = Sandbox("dash")
    try:
        start_api_server(made, "--feature-gates=ImageVolume=true")
        made.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf")
        for name in ("vision", "speech", "apps"):
            made.run(f"{KUBECTL} create namespace {name}; {KUBECTL} -n {name} create serviceaccount default || :")
        made.run(f"{KUBECTL} -n speech run earlier --image={THEIRS}")
        platform = cluster(ml={"shared_images": ["vision/base"]}, teams=[{"name": "vision"}, {"name": "speech"}])
        for manifest in policy_objects(platform):
            assert "created" in (said := kubectl(made, "create -f -", manifest)), said
        wait_for(lambda: "denied" in try_out(made, pod(containers=containers(THEIRS))), 60, 1)
        yield made
    finally:
        made.close()


@pytest.mark.parametrize(
    "image",
    [
        THEIRS,
        f"{HOST}/vision/train",
        f"{HOST}/vision/train@{DIGEST}",
        f"{HOST}/vision/train:1@{DIGEST}",
        f"{HOST}/vision:1",
        f"{HOST}/vision/base/more:1",
        f"{HOST}/vision/base2:1",
        f"{HOST.upper()}/vision/train:1",
        f"{HOST}:443/vision/train:1",
        f"{HOST}./vision/train:1",
        "10.96.0.15:5000/vision/train:1",
        "registry.mlops-ml:5000/vision/train:1",
        "registry.mlops-ml.svc.cluster.local:5000/vision/train:1",
    ],
)
def test_only_its_team_runs_an_image(master, image):
    manifest = pod(containers=containers(image))
    assert "created" in try_out(master, manifest, "vision")
    assert f"{image} {REFUSED}. Name your own images {HOST}/speech/NAME:TAG" in try_out(master, manifest)
    assert f"{REFUSED}. Name your own images {HOST}/NAME:TAG" in try_out(master, manifest, "apps")


@pytest.mark.parametrize(
    "image",
    [f"{HOST}/train:1", f"{HOST}/visions/a", f"{HOST}/vision/base:2", "ghcr.io/vision/train:1", "vision/a", DIGEST],
)
def test_everybody_runs_common_shared_and_public_images(master, image):
    assert "created" in try_out(master, pod(containers=containers(image)))


def test_mlops_shows_only_the_words_of_the_policy(master):
    error = refusal_in(try_out(master, pod(containers=containers(THEIRS))))
    assert error.brief == f"The image {THEIRS} {REFUSED}"
    assert error.remedy.startswith(f"Name your own images {HOST}/speech/NAME:TAG, or ask")


def test_the_beginning_of_an_id_is_refused(master):
    assert "all of its 64 digits" in try_out(master, pod(containers=containers("sha256:a")))


@pytest.mark.parametrize(("image", "is_refused"), [(THEIRS, True), (OURS, False)])
def test_every_place_for_an_image_counts(master, image, is_refused):
    master.run(f"{KUBECTL} -n speech delete pod plain --ignore-not-found; {KUBECTL} -n speech run plain --image=a")
    commands = (
        f"create job x --image={image}",
        f"create cronjob x --schedule=@daily --image={image}",
        f"create deployment x --image={image}",
        f"set image pod/plain plain={image}",
    )
    answers = [kubectl(master, f"-n speech {command} --dry-run=server") for command in commands]
    answers.append(kubectl(master, f"-n speech debug plain --profile=general --image={image}"))
    answers.append(try_out(master, pod(initContainers=containers(image, "first"))))
    answers.append(try_out(master, pod(volumes=[{"name": "files", "image": {"reference": image}}])))
    for answer in answers:
        assert (REFUSED in answer, "error" in answer.lower()) == (is_refused, is_refused), answer


def test_a_pod_from_before_the_policy_can_be_changed(master):
    assert "labeled" in kubectl(master, "-n speech label pod earlier a=b")
