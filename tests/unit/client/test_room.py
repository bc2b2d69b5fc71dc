"""A run or a replica that can never fit beside the platform's own pods is refused, with the option that fits."""

import json
from dataclasses import replace

import pytest
from stand_in_platform import SETTINGS

import queue_objects
from mlops_infra.addons.queue.programs.gpu_watch import GpuWatch
from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract.names import ORDER, SETTINGS_MAP
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.jobs.objects import manifest

BOARD = "configmaps/mlops-queue"
SHOP = EndpointOptions(name="shop", port=8000, replicas=1)


def pod(cpu, memory="0", metadata=(), **spec):
    containers = [{"resources": {"requests": {"cpu": cpu, "memory": memory}}}]
    named = {"namespace": "some", "name": "pod", "uid": cpu, "creationTimestamp": "1", **dict(metadata)}
    return Object({"metadata": named, "spec": {"nodeName": "worker", "containers": containers, **spec}})


@pytest.fixture(autouse=True)
def _busy_node(platform):
    """Of the node's 8 CPUs and 32 GiB the platform has 6 and 2. The other CPUs are in use for now."""
    critical = {"priorityClassName": "system-cluster-critical"}
    pods = [
        pod("5", "2Gi", **critical),
        pod("1", metadata={"ownerReferences": [{"kind": "DaemonSet", "name": "agent"}]}),
        pod("1500m", "20Gi"),
        pod("300m", restartPolicy="Never", **critical),
        pod("200m", metadata={"deletionTimestamp": "2026-01-01T00:00:00Z"}, **critical),
    ]
    api = queue_objects.StandInApi()
    GpuWatch(queue_objects.SETTINGS).watch(api, [], pods)
    platform.kubernetes[BOARD] = api.objects["mlops-queue"]
    platform.tell(replace(SETTINGS, has_queue=True).to_json())


def refusal(start, **options):
    with pytest.raises(InfraError, match="could never start") as raised:
        start(Options(image="debian", **options))
    return raised.value


@pytest.mark.parametrize(
    ("options", "words", "fitting"),
    [
        ({"cpus": 2}, "needs 2.05 CPUs (cpu); no node has more than 2 beside the pods", {"cpus": 1.95}),
        ({"cpus": 20}, "no node has more than 8", {"cpus": 1.95}),
        ({"memory": "31G"}, "no node has more than 30 GiB beside", {"memory": "30656M"}),
        ({"cpus": 3, "memory": "31G"}, "needs 3.05 CPUs", {"cpus": 1.95, "memory": "30656M"}),
        ({"cpus": 1, "nodes": 2}, "there is room for 1 beside", {"cpus": 0.95}),
    ],
)
def test_the_option_that_is_named_fits(client, options, words, fitting):
    error = refusal(lambda given: client.run(["train"], given), **options)
    assert words in error.brief
    assert error.remedy == f"It fits with {' '.join(f'--{name} {value}' for name, value in fitting.items())}."
    assert client.run(["train"], Options(image="debian", **options | fitting)).state == "waiting"


def test_no_option_is_named_where_gpus_are_missing(client):
    assert "Ask for less" in refusal(lambda given: client.run(["train"], given), gpus=3, cpus=3).remedy


def test_a_trial_has_to_fit_beside_the_pod_of_its_sweep(client):
    error = refusal(lambda given: client.sweep(["train", "{n}"], {"n": [1, 2]}, given), cpus=1.95)
    assert error.remedy == "It fits with --cpus 1.9."


def test_a_replica_has_to_fit_beside_its_release(client):
    error = refusal(lambda given: client.serve(["server"], SHOP, given), cpus=1.95)
    assert error.remedy == "It fits with --cpus 1.9."


def test_a_new_version_has_to_fit_beside_the_old_one(platform, client):
    job = platform.kubernetes.pop(f"jobs/{client.serve(['server'], SHOP, Options(image='debian', cpus=1.5)).job}")
    rollout = Order.from_json(job["spec"]["template"]["metadata"]["annotations"][ORDER]).rollout
    platform.kubernetes("POST", "deployments", rollout.serving["deployments"])
    assert "--replace" in refusal(lambda given: client.serve(["server"], SHOP, given), cpus=0.4).remedy
    assert client.serve(["server"], SHOP, Options(image="debian", cpus=0.35)).kind == "release"


def test_such_a_run_waits_while_the_platforms_requests_are_unknown(platform, client):
    board = {"used": json.loads(platform.kubernetes[BOARD]["data"]["json"])["used"]}
    platform.kubernetes[BOARD] = manifest("ConfigMap", "mlops-queue", data={"json": json.dumps(board)})
    assert client.run(["train"], Options(image="debian", cpus=4)).state == "waiting"


def test_one_node_without_a_queue_is_judged_by_its_pods(platform, client):
    platform.tell(SETTINGS.to_json())
    platform.kubernetes[f"configmaps/{SETTINGS_MAP}"]["data"]["compact"] = "true"
    database = pod("6", priorityClassName="system-cluster-critical")
    platform.kubernetes["pods/database"] = {"kind": "Pod", "metadata": database.metadata, "spec": database.spec}
    assert refusal(lambda given: client.run(["train"], given), cpus=2).remedy == "It fits with --cpus 1.95."
