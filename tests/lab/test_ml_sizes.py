"""Layers and artifacts of real size through both ingress controllers, and the memory that the services need."""

import json
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from ml_site import DOMAIN, WORKERS, User, ml_platform, use_controller, wait_until_healthy
from platform_lab import wait_for

from mlops_infra.kube.objects import quantity

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(5400),
    pytest.mark.covers(
        "addons/ml/programs/server/downloads.py",
        "addons/ml/programs/server/transfers.py",
        "addons/ml/programs/server/uploads.py",
        "addons/ml/registry.py",
        "addons/ml/templates/manifests/garage-pod.yaml.j2",
        "addons/ml/templates/manifests/mlflow.yaml.j2",
        "addons/ml/templates/manifests/registry.yaml.j2",
    ),
]

MIB, MOST_MIB = 4096, 512
SLOWLY = 660
"""Seconds: more than Traefik allows without the ML stores, and than nginx's old workers would live after a reload."""
SLOW_MIB = 768
"""More than MOST_MIB, so that a proxy which kept a slow client's body in memory would fail the test."""
WATCHED = {"garage", "registry", "python3"}
"""Names of processes; the last one is MLflow, and also the keeper."""
NAMESPACES = ("mlops-ml", "cnpg-system", "kueue-system")


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("sizes"), ingress={"controller": "traefik"}) as made:
        wait_until_healthy(made)
        yield made


@pytest.fixture(scope="module", params=["traefik", "nginx"])
def controller(request, lab):
    use_controller(lab, request.param)
    # The pods of the other controller must not be among those that are measured.
    wait_for(lambda: "deletionTimestamp" not in json.dumps(pods(lab, "mlops-ml", "ingress-nginx")), 600, 3)
    return request.param


@pytest.fixture(scope="module")
def ada(lab):
    return User.granted(lab, "ada")


def pods(lab, *namespaces):
    listed = json.loads(lab.kubectl("get pods -A --field-selector=status.phase=Running -o json"))["items"]
    return [one for one in listed if one["metadata"]["namespace"] in namespaces]


def above_requests(lab):
    """What the containers use beyond their requests."""
    metrics = json.loads(lab.kubectl("get --raw /apis/metrics.k8s.io/v1beta1/pods"))["items"]
    used = {(pod["metadata"]["name"], one["name"]): one["usage"] for pod in metrics for one in pod["containers"]}
    found = []
    for pod in pods(lab, *NAMESPACES):
        for one in pod["spec"]["containers"]:
            name, requests = (pod["metadata"]["name"], one["name"]), one["resources"].get("requests", {})
            if name not in used:
                found.append(f"{name}: no metrics")
                continue
            for resource, text in used[name].items():
                amount = quantity(text.removesuffix("n")) / (10**9 if text.endswith("n") else 1)
                if amount > quantity(requests.get(resource, 0)):
                    found.append(f"{name}: {resource} {text}, requested {requests.get(resource)}")
    return found


def peaks(lab, watched):
    """The name and the peak resident MiB of each process in these pods."""
    uids = "|".join(pod["metadata"]["uid"].replace("-", ".") for pod in watched)
    script = f"for f in $(grep -slE '{uids}' /proc/[0-9]*/cgroup); do cat ${{f%/*}}/status 2>/dev/null; done; :"
    statuses = "".join(lab.on(node, script) for node in {pod["spec"]["nodeName"] for pod in watched})
    found = (re.match(r"\s*(\S+).*VmHWM:\s*(\d+)", one, re.DOTALL) for one in statuses.split("Name:"))
    return [(one[1], int(one[2]) // 1024) for one in found if one]


def containers(listed):
    return {one["containerID"] for pod in listed for one in pod["status"]["containerStatuses"]}


def has_room(lab):
    """The store refuses writes below 20% of free space, and frees deleted blocks only after ten minutes."""
    disks = (lab.on(node, "df -m --output=size,avail /var/lib | tail -n 1").split() for node in WORKERS)
    return all(int(free) - int(size) * 0.2 > 2.5 * MIB for size, free in disks)


def send_in_little_memory(lab, ada, controller, record, kind, mib, seconds):
    """Sends a layer or an artifact up and down. The upload takes at least `seconds`."""
    wait_for(lambda: has_room(lab), 1500, 30)
    watched = pods(lab, "mlops-ml", "ingress-nginx")
    variables = lab.kubectl("-n mlops-ml exec -q deployment/registry -- cat /proc/self/environ").split("\0")
    key = [one for one in variables if one.startswith(("AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY="))]
    ingress = f"sizes-{kind}-{seconds}"
    transfer = ada.start("env", *key, sys.executable, Path(__file__).with_name("ml_transfer.py"), kind, mib, seconds)
    try:
        time.sleep(20)
        # A new Ingress reloads nginx. Its old workers exit after the transfer, so the peaks are also read during it.
        ada.kubectl("create", "ingress", ingress, f"--rule={ingress}.{DOMAIN}/=none:80")
        seen = []
        while transfer.poll() is None:
            seen += peaks(lab, watched)
            time.sleep(20)
    finally:
        transfer.kill()
        lab.kubectl(f"-n apps delete ingress {ingress} --ignore-not-found")
    output = transfer.communicate()[0]
    assert transfer.returncode == 0
    digests = json.loads(output)
    assert digests["received"] == digests["sent"]
    most = dict(sorted([*seen, *peaks(lab, watched)]))
    record(f"peak resident MiB: {controller}, {kind}, {seconds} s", most)
    assert most.keys() >= {*WATCHED, controller}
    mlflow = [pod for pod in watched if pod["metadata"]["name"].startswith("mlflow-")]
    assert "python3" in dict(peaks(lab, mlflow)), "only the keeper's Python was measured"
    assert {name: size for name, size in most.items() if size > MOST_MIB} == {}
    # A container that was killed for its memory has taken its peak with it.
    assert containers(pods(lab, "mlops-ml", "ingress-nginx")) == containers(watched)


@pytest.fixture(scope="module")
def send(lab, ada, controller, record_testsuite_property):
    return partial(send_in_little_memory, lab, ada, controller, record_testsuite_property)


@pytest.fixture(scope="module")
def slow_upload(send):
    """It goes on beside the large transfers, which need about as long."""
    with ThreadPoolExecutor() as pool:
        yield pool.submit(send, "layer", SLOW_MIB, SLOWLY)


def test_every_pod_requests_what_it_uses_at_rest(lab):
    assert {pod["metadata"]["namespace"] for pod in pods(lab, *NAMESPACES)} == set(NAMESPACES)
    # The first metrics include the start of the pods.
    for _ in range(10):
        if not (found := above_requests(lab)):
            break
        time.sleep(20)
    assert found == []


def test_a_refused_upload_gets_its_answer(ada, controller):
    assert ada.does("refusals", "missing") == [404] * 8


@pytest.mark.usefixtures("slow_upload")
@pytest.mark.parametrize("kind", ["layer", "artifact"])
def test_4_gib_go_up_and_down_in_little_memory(send, kind):
    send(kind, MIB, 0)


def test_a_slow_upload_outlasts_the_timeouts_and_a_reload(slow_upload):
    slow_upload.result()
