"""Releases and rollbacks: the Python API and the release's pod, on a platform in memory."""

from collections import Counter

import pytest

from mlops_infra.client import endpoints
from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.objects import manifest
from mlops_infra.pod import release
from mlops_infra.pod.job import Job

SHOP = EndpointOptions(name="shop", port=8000)


@pytest.fixture(autouse=True)
def _gateways(monkeypatch):
    """Stands in for the gateways, each of which has answered 60 more requests with its STATUS whenever it is asked."""
    answered = Counter()

    def metrics(pod):
        variables = {variable["name"]: variable["value"] for variable in pod["spec"]["containers"][0]["env"]}
        answered[pod["metadata"]["name"]] += 60
        return f'requests_total{{code="{variables.get("STATUS", 200)}"}} {answered[pod["metadata"]["name"]]}'

    monkeypatch.setattr(release, "_metrics_of", metrics)
    for module in (release, endpoints):
        monkeypatch.setattr(module, "INGRESS_DELAY", 0)


def serve(client, **env):
    return client.serve(["server"], SHOP, Options(image="debian", env=env))


def released(platform, client, **env):
    platform.run_pod(run := serve(client, **env))
    return client.wait(run)


def endpoint_objects(platform):
    return sorted(name for name in platform.kubernetes if "/serve-" in name or "/canary-" in name)


def archives(platform):
    return sorted(path.split("/")[-1].removesuffix(".tar.gz") for path in platform.mlflow if "/versions/" in path)


def test_a_version_takes_over_after_its_canary_and_is_rolled_back(platform, client):
    first = released(platform, client)
    objects = endpoint_objects(platform)
    second = released(platform, client)
    assert "the canary has answered 60 requests" in str(client.logs(second))
    assert (client.endpoint("shop").version, endpoint_objects(platform)) == (second.id, objects)
    assert client.rollback("shop").version == first.id
    assert client.endpoint("shop").url == "https://shop.ml.test"


def test_only_the_last_two_versions_are_stored_and_none_after_the_removal(platform, client):
    ids = [released(platform, client).id for _ in range(3)]
    assert archives(platform) == sorted(ids[1:])
    client.remove("shop")
    assert archives(platform) == endpoint_objects(platform) == []


@pytest.mark.parametrize(
    ("env", "reason"),
    [({"CRASH": "1"}, "has ended with 3"), ({"STATUS": "500"}, "have failed"), ({"STATUS": "404"}, "has refused")],
)
def test_a_bad_version_changes_nothing(platform, client, env, reason):
    good = released(platform, client)
    objects = endpoint_objects(platform)
    bad = released(platform, client, **env)
    assert bad.state == "failed" and reason in bad.reason and "last words of the replica" in str(client.logs(bad))
    assert (client.endpoint("shop").version, endpoint_objects(platform), archives(platform)) == (
        good.id,
        objects,
        [good.id],
    )


def test_a_first_version_that_fails_leaves_nothing(platform, client):
    assert released(platform, client, CRASH="1").state == "failed"
    assert archives(platform) == endpoint_objects(platform) == []


@pytest.mark.parametrize("wait_number", [1, 2, 3])
def test_the_next_pod_finishes_a_release_whose_pod_was_evicted(platform, client, monkeypatch, wait_number):
    """The waits are those for the canary to start, for its trial, and for the replicas."""
    first, second = released(platform, client), serve(client)
    every, waits = Job.every, iter(range(100))

    def evicted_at_a_wait(job, seconds):
        if next(waits) == wait_number:
            job.stopping.set()
        return every(job, seconds)

    monkeypatch.setattr(Job, "every", evicted_at_a_wait)
    assert platform.run_pod(second) != 0 and not client.get(second).has_ended
    assert platform.run_pod(second) == 0
    assert (client.endpoint("shop").version, client.rollback("shop").version) == (second.id, first.id)


def test_two_releases_of_one_endpoint_exclude_each_other(client):
    serve(client)
    with pytest.raises(InfraError, match="ada is releasing shop"):
        serve(client)


def test_the_host_of_another_ingress_is_not_taken(platform, client):
    platform.kubernetes("POST", "ingresses", manifest("Ingress", "own", spec={"rules": [{"host": "shop.ml.test"}]}))
    with pytest.raises(InfraError, match=r"apps/own has shop\.ml\.test"):
        serve(client)


def test_served_models_borrow_no_gpus(platform, client):
    status = {"hard": {"requests.nvidia.com/gpu": "2"}, "used": {"requests.nvidia.com/gpu": "1"}}
    platform.kubernetes("POST", "resourcequotas", manifest("ResourceQuota", "guaranteed-gpus", status=status))
    with pytest.raises(InfraError, match="needs 2 of the team's 2 guaranteed GPUs, and its other models leave 1"):
        client.serve(["server"], SHOP, Options(gpus=1))
