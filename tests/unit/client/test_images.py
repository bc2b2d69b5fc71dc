"""`--image` runs what its tag names at the submission, in runs, sweeps, schedules and versions."""

import json
from dataclasses import replace
from functools import partial

import httpx
import pytest
from stand_in_platform import SETTINGS, VARIABLES, stored_recipe
from test_launching import _pods, end_runs_one_by_one, next_starter, run_starter, scheduled  # noqa: F401
from test_releases import DEPLOYMENT, SHOP, _gateways  # noqa: F401

from mlops_infra.client.api import InfraError, Options
from mlops_infra.pod import starter
from mlops_infra.pod.common.tracking import tags_of
from mlops_infra.pod.contract.short_disk import SHORT_DISK
from mlops_infra.pod.jobs.images import LOOKS_UP
from mlops_infra.pod.jobs.objects import manifest

OWN = "registry.ml.test/train:1"
FIRST, SECOND = (f"sha256:{digit * 64}" for digit in "ab")


def program_of(resource):
    containers = resource["spec"]["template"]["spec"]["containers"]
    program = next(container for container in containers if container["name"] == "program")
    return program["image"], program["imagePullPolicy"]


def programs_of_runs(platform):
    return [program_of(job) for name, job in platform.kubernetes.items() if name.startswith("jobs/run-")]


def start(platform, client, image, **options):
    run = client.run(["true"], Options(image=image, **options))
    return program_of(platform.kubernetes[f"jobs/{run.job}"])


def failing(message):
    return {"imageID": "", "state": {"waiting": {"reason": "ErrImagePull", "message": message}}}


def having(image):
    return {"imageID": image, "state": {"terminated": {}}}


@pytest.fixture
def registry(platform, monkeypatch):
    """The answers of all registries to this machine, by URL. Others are missing, and the requests are in `asked`."""

    class Answers(dict):
        def answer(self, request):
            self.asked.append(request)
            found = self.get(str(request.url))
            if isinstance(found, Exception):
                raise found
            if isinstance(found, str):
                return httpx.Response(200, headers={"Docker-Content-Digest": found})
            return httpx.Response(found or 404)

    answers = Answers()
    answers.asked = []
    monkeypatch.setattr(httpx, "Client", partial(httpx.Client, transport=httpx.MockTransport(answers.answer)))
    login = {"REGISTRY": "registry.ml.test", "REGISTRY_USER": "ada", "REGISTRY_PASSWORD": "secret"}
    platform.login = replace(platform.login, variables=VARIABLES | login)
    platform.tell(replace(SETTINGS, mirrored=["ghcr.io"]).to_json())
    return answers


def test_the_laptop_asks_for_the_index_and_gives_its_login_only_to_the_platform(platform, client, registry):
    registry["https://registry.ml.test/v2/train/manifests/1"] = FIRST
    registry["https://registry-1.docker.io/v2/library/debian/manifests/latest"] = SECOND
    assert start(platform, client, OWN) == (f"{OWN}@{FIRST}", "IfNotPresent")
    assert start(platform, client, "debian") == (f"debian@{SECOND}", "IfNotPresent")
    assert ["authorization" in request.headers for request in registry.asked] == [True, False]
    assert "image.index" in registry.asked[0].headers["accept"]
    assert "POST pods" not in platform.kubernetes.requests


@pytest.mark.parametrize("answer", [httpx.ConnectTimeout("no route"), 401, 404, 429, 500, "not a digest"])
def test_a_node_answers_where_the_laptop_cannot(platform, client, registry, answer):
    registry["https://quay.io/v2/team/train/manifests/1"] = answer
    pushed = platform.kubernetes.push("quay.io/team/train:1")
    assert start(platform, client, "quay.io/team/train:1") == (pushed, "IfNotPresent")
    assert not [name for name in platform.kubernetes if name.startswith("pods/")]


@pytest.mark.parametrize("image", ["ghcr.io/team/train:1", "localhost:5000/train:1", "quay.io/a/../b?c:1"])
def test_the_laptop_does_not_ask_where_the_nodes_may_get_another_answer(platform, client, registry, image):
    pushed = platform.kubernetes.push(image)
    assert (start(platform, client, image)[0], registry.asked) == (pushed, [])


def test_a_digest_is_taken_as_it_is(platform, client, registry):
    assert start(platform, client, f"debian:latest@{FIRST}") == (f"debian:latest@{FIRST}", "IfNotPresent")
    assert not registry.asked and "POST pods" not in platform.kubernetes.requests


@pytest.mark.parametrize("copy", [FIRST, f"docker.io/library/import-2026-01-01@{FIRST}"])
def test_an_image_that_only_a_node_has_runs_by_its_id(platform, client, copy):
    platform.kubernetes.pull = lambda _, policy: having(copy) if policy == "Never" else failing("not found")
    assert start(platform, client, "imported:1") == (copy, "IfNotPresent")
    assert "only the nodes that have this copy" in client.said[-1]


@pytest.mark.parametrize("failure", ["connection refused", "not found"])
@pytest.mark.parametrize("repository", ["train", "promoted/from"])
def test_a_nodes_earlier_copy_does_not_stand_in_for_the_registry(platform, client, failure, repository):
    copy = f"registry.ml.test/{repository}@{FIRST}"
    platform.kubernetes.pull = lambda _, policy: having(copy) if policy == "Never" else failing(failure)
    with pytest.raises(InfraError, match=f"cannot be pulled: {failure}") as raised:
        start(platform, client, OWN)
    assert f"--image {copy}" in raised.value.remedy and not platform.mlflow.runs


def test_a_digest_that_only_one_node_remembers_is_not_pinned(platform, client):
    earlier = having(f"registry.ml.test/train@{FIRST}")
    platform.kubernetes.pull = lambda image, _: failing("not found") if "@" in image else earlier
    assert start(platform, client, OWN) == (OWN, "Always")
    platform.kubernetes.pull = lambda image, _: failing("503 Service Unavailable") if "@" in image else earlier
    with pytest.raises(InfraError, match="503"):
        start(platform, client, OWN)


def test_the_lookup_needs_room_on_a_disk_but_not_the_type_of_gpu(platform, client, monkeypatch):
    kubernetes, specs = platform.kubernetes, []
    kubernetes["nodes/worker"]["metadata"]["labels"] = {"nvidia.com/gpu.product": "H100", SHORT_DISK: "true"}
    kubernetes.pull = lambda *_: {"state": {}}
    kubernetes.before = lambda _, what: what.startswith("pods/image-") and specs.append(kubernetes[what]["spec"])
    monkeypatch.setattr("mlops_infra.pod.jobs.images._LONGEST_WAIT_FOR_NODE", -1)
    with pytest.raises(InfraError, match="the disk is full on worker"):
        start(platform, client, "debian", gpus="h100")
    preferred, required = (json.dumps(rules) for _, rules in sorted(specs[0]["affinity"]["nodeAffinity"].items()))
    assert "H100" in preferred and "H100" not in required and SHORT_DISK in required


def test_the_lookup_prefers_a_node_with_the_image_and_clears_up_after_earlier_ones(platform, client):
    kubernetes, specs = platform.kubernetes, []
    kubernetes["nodes/worker"]["status"]["images"] = [{"names": ["docker.io/library/debian:12"]}]
    for name, day in (("left", "2025-12-31"), ("colleague", "2026-01-01")):
        pod = manifest("Pod", name, {LOOKS_UP: "true"}, status={"phase": "Succeeded"})
        pod["metadata"]["creationTimestamp"] = f"{day}T00:00:00Z"
        kubernetes[f"pods/{name}"] = pod
    kubernetes.before = lambda _, what: what.startswith("pods/image-") and specs.append(kubernetes[what]["spec"])
    start(platform, client, "debian:12")
    assert "worker" in json.dumps(specs[0]["affinity"]) and specs[0]["serviceAccountName"] == "mlops-run"
    assert [name for name in kubernetes if name.startswith("pods/")] == ["pods/colleague"]


def test_again_runs_the_same_digest_and_names_one_that_is_gone(platform, client, registry):
    registry["https://registry.ml.test/v2/train/manifests/1"] = FIRST
    registry[f"https://registry.ml.test/v2/train/manifests/{FIRST}"] = FIRST
    run = client.run(["true"], Options(image=OWN))
    registry["https://registry.ml.test/v2/train/manifests/1"] = SECOND
    assert stored_recipe(platform, client.run(again=run.id))["image"] == f"{OWN}@{FIRST}"
    registry[f"https://registry.ml.test/v2/train/manifests/{FIRST}"] = 503
    client.run(again=run.id)
    registry.clear()
    with pytest.raises(InfraError, match=f"gone from its registry: {OWN}@{FIRST}"):
        client.run(again=run.id)


def test_again_says_that_a_run_of_an_earlier_release_has_no_digest(platform, client):
    run = client.run(["true"], Options(image="debian"))
    platform.mlflow[f"{run.artifacts}/mlops.json"] = json.dumps(stored_recipe(platform, run) | {"image": "a"}).encode()
    pushed = platform.kubernetes.push("a")
    assert stored_recipe(platform, client.run(again=run.id))["image"] == pushed
    assert "has not noted the digest of a" in client.said[-1]


def test_all_runs_of_a_sweep_have_the_image_of_its_submission(platform, client):
    first = platform.kubernetes.push("debian")
    sweep = client.sweep(["exit", "{seed}", "0"], {"seed": range(3)}, Options(image="debian"), at_most=1)
    end_runs_one_by_one(platform, partial(platform.kubernetes.push, "debian"))
    assert platform.run_pod(sweep) == 0
    assert programs_of_runs(platform) == [(first, "IfNotPresent")] * 3


def test_a_schedule_takes_the_newest_image_at_each_start_and_waits_for_the_registry(platform, client, monkeypatch):
    monkeypatch.setattr(starter, "_PAUSE_AFTER_LOOKUP", 0)
    scheduled(platform, client)
    end_runs_one_by_one(platform)
    pushed, pull, outage = [], platform.kubernetes.pull, [failing("connection refused")] * 4
    platform.kubernetes.pull = lambda *asked: outage.pop() if outage else pull(*asked)
    for number in (1, 2):
        pushed.append(platform.kubernetes.push("debian"))
        assert run_starter(platform, next_starter(platform, number)) == 0
    assert [image for image, _ in programs_of_runs(platform)] == pushed
    assert [tags_of(run)["mlops.image"] for run in platform.mlflow.runs] == ["debian", *pushed]
    platform.kubernetes.pull = lambda *_: failing("not found")
    assert run_starter(platform, next_starter(platform, 3)) == 1
    assert client.get_schedule("nightly").last.reason == "The image debian cannot be pulled: not found"


@pytest.mark.parametrize("tag", ["shop:1", "shop"])
def test_a_tag_is_a_new_version_when_it_was_pushed_again(platform, client, tag):
    def release(endpoint=SHOP, image=tag):
        run = client.serve(["server"], endpoint, Options(image=image))
        platform.run_pod(run)
        return client.wait(run)

    first = platform.kubernetes.push(tag)
    release()
    assert "nothing has changed" in str(client.logs(release()))
    second = platform.kubernetes.push(tag)
    release(replace(SHOP, keep=True), image="")
    assert program_of(platform.kubernetes[DEPLOYMENT]) == (second, "IfNotPresent")
    client.rollback("shop")
    assert program_of(platform.kubernetes[DEPLOYMENT])[0] == first
    assert "was rolled back" in release().reason
    corrected = platform.kubernetes.push(tag)
    release()
    assert program_of(platform.kubernetes[DEPLOYMENT])[0] == corrected
