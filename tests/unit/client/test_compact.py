"""`compact`: the budget of one server with two cores, from the platform's objects and the client's defaults."""

from collections import Counter
from dataclasses import replace

import pytest

from mlops_infra.addons.smoke import python_pod
from mlops_infra.app.smoke.full import ml_documents
from mlops_infra.client.api import EndpointOptions, Options
from mlops_infra.kube.fit import requests_of
from mlops_infra.kube.objects import Object
from mlops_infra.kube.sizes import default_run_requests
from mlops_infra.phases.preflight.demand import allocatable, platform_demands
from mlops_infra.pod.contract.names import ORDER, SETTINGS_MAP
from mlops_infra.pod.contract.order import Order
from mlops_infra.resources import ApiObjects
from small_platform import SERVER, machine, one_server, phases_of

IMAGE = Options(image="debian")
SHOP = EndpointOptions(name="shop", port=8000)
WORKERS = {"masters": [SERVER], "workers": [{"name": f"w{n}", "address": f"10.0.0.2{n}"} for n in range(3)]}


def objects_of(phases):
    resources = (resource for phase in phases for step in phase.steps for resource in step.resources)
    return [one for resource in resources if isinstance(resource, ApiObjects) for one in resource.manifests]


@pytest.fixture(scope="module")
def server():
    cluster = one_server()
    return cluster, phases_of(cluster)


@pytest.fixture
def _compact(platform, server):
    """Gives the stand-in the entries that `up` stores for `mlops`, beside its own settings."""
    (stored,) = (one for one in objects_of(server[1]) if one["metadata"]["name"] == SETTINGS_MAP)
    settings = platform.kubernetes[f"configmaps/{SETTINGS_MAP}"]
    settings["data"] = stored["data"] | settings["data"]


def pod_of(platform, run):
    return platform.kubernetes[f"jobs/{run.job}"]["spec"]["template"]


def requests(workload):
    """Of all pods of a Deployment."""
    each = requests_of(Object(workload["spec"]["template"]))
    return Counter({name: amount * workload["spec"]["replicas"] for name, amount in each.items()})


def release_of(platform, client, endpoint=SHOP):
    pod = pod_of(platform, client.serve(["server"], endpoint, IMAGE))
    return pod, Order.from_json(pod["metadata"]["annotations"][ORDER]).rollout


@pytest.mark.usefixtures("_compact")
@pytest.mark.parametrize("resource", ["cpu", "memory"])
def test_two_cores_hold_the_platform_a_run_and_a_release_or_the_smoke_test(platform, client, server, resource):
    cluster, phases = server
    demands = platform_demands(cluster, phases)
    assert {"postgres", "dump", "prometheus", "victoria-logs", "speaker"} <= {demand.name for demand in demands}
    left = allocatable(cluster, machine(cpus=2, gib=7))[resource] - sum(demand.total(resource) for demand in demands)
    left -= requests_of(Object(pod_of(platform, client.run(["train"], IMAGE))))[resource]
    job, rollout = release_of(platform, client)
    left -= requests(rollout.serving["deployments"])[resource]
    assert left >= requests(rollout.canary["deployments"])[resource] + requests_of(Object(job))[resource]
    documents = ml_documents("smoke", "host", ingress_class=None, has_pools=False, asked_for={})
    (service,) = (one for one in documents if one["kind"] == "Deployment")
    assert left >= requests(service)[resource] + 12 * requests_of(Object(python_pod("test", "")))[resource]


def test_nothing_has_a_second_copy(server):
    assert [demand.name for demand in platform_demands(*server) if demand.copies > 1] == []


def test_with_workers_the_key_has_no_effect():
    grown, usual = (objects_of(phases_of(one_server(hosts=WORKERS, compact=value))) for value in (True, False))
    assert grown == usual


def test_without_the_key_one_node_keeps_its_copies_and_requests():
    cluster = one_server(compact=False)
    demands = {demand.name: demand for demand in platform_demands(cluster, phases_of(cluster))}
    assert (demands["traefik"].copies, demands["CoreDNS"].copies) == (2, 2)
    assert float(demands["postgres"].total("cpu")) == 0.15


@pytest.mark.parametrize("is_compact", [True, False])
def test_preflight_knows_the_size_of_a_default_run(platform, client, request, is_compact):
    if is_compact:
        request.getfixturevalue("_compact")
    asked = requests_of(Object(pod_of(platform, client.run(["train"], IMAGE))))
    assert asked == default_run_requests(is_compact=is_compact)


@pytest.mark.usefixtures("_compact")
def test_options_overrule_the_small_defaults(platform, client):
    pod = pod_of(platform, client.run(["train"], replace(IMAGE, cpus=1)))
    assert pod["spec"]["containers"][1]["resources"]["requests"]["cpu"] == "1000m"
    _, rollout = release_of(platform, client, replace(SHOP, replicas=2))
    assert rollout.serving["deployments"]["spec"]["replicas"] == 2
