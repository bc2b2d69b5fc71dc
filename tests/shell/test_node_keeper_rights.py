"""What the node keeper may read and change, at a real API server."""

import json
from shlex import quote

import pytest
from api_server import SERVER, needs_binaries, start_api_server
from platform_lab import wait_for
from sandbox import Sandbox

from ml_cluster import cluster
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.ml.shared import Stores
from mlops_infra.addons.workbench.keeper import node_keeper_objects
from mlops_infra.core import Secret
from mlops_infra.phases.context import PhaseContext
from mlops_infra.pod.contract.image_room import IMAGE_ROOM
from mlops_infra.pod.contract.names import NOTES_MAP
from mlops_infra.pod.contract.short_disk import SHORT_DISK

pytestmark = [*needs_binaries, pytest.mark.long]

KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
OF_THE_POD = "--bound-object-kind Pod --bound-object-name keeper"
CURL = (
    "curl -sS --noproxy '*' --cacert /etc/kubernetes/pki/ca.crt -H @/tmp/login "
    "-H 'Content-Type: application/merge-patch+json'"
)
SHORT = {"metadata": {"labels": {SHORT_DISK: "true"}}}


def note(node, *, is_lost=False):
    return json.dumps({"origin": {"command": '"node": "w1"', "node": node}, "is_lost": is_lost})


NOTES = {"own": note("w1"), "other": note("w2"), "lost": note("w2", is_lost=True)}
NOTES |= {"discard.own": "true", "discard.other": "true"}


def objects():
    site = cluster(workbench={"enabled": True})
    context = PhaseContext(Secret(""), None, None, secrets={name: Secret(name) for name in ML.secrets(site)})
    for name in ("mlops-ml", "apps"):
        yield {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    for name in ("w1", "w2"):
        yield {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"disk": "large"}}}
    yield {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NOTES_MAP, "namespace": "apps"}, "data": NOTES}
    yield from node_keeper_objects(Stores(site, context))
    spec = {"nodeName": "w1", "serviceAccountName": "node-keeper", "containers": [{"name": "a", "image": "none"}]}
    yield {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "keeper", "namespace": "mlops-ml"}, "spec": spec}


@pytest.fixture(scope="module")
def send():
    """A function that sends a request with the token of the keeper on w1, and returns the answer."""
    master = Sandbox("dash")

    def send(method, path, body=None):
        data = f"-d {quote(json.dumps(body))}" if body else ""
        return master.run(f"{CURL} -X {method} {data} {quote(f'{SERVER}/api/v1/{path}')}")

    try:
        start_api_server(master)
        master.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf")
        listed = {"apiVersion": "v1", "kind": "List", "items": list(objects())}
        reply = master.exchange(f"{KUBECTL} create -f -", json.dumps(listed).encode())
        assert reply.rc == 0, reply.stderr
        token = f"{KUBECTL} -n mlops-ml create token node-keeper {OF_THE_POD}"
        master.run(f'echo "Authorization: Bearer $({token})" >/tmp/login')
        # The API server reads a new policy within a few seconds.
        wait_for(lambda: "only its own node" in send("PATCH", "nodes/w2", SHORT), 30, 1)
        wait_for(lambda: "denied request" in change_notes(send, {"data": {"new": note("w2")}}), 30, 1)
        yield send
    finally:
        master.close()


@pytest.fixture
def patch(send):
    return lambda node, changes: send("PATCH", f"nodes/{node}", changes)


def change_notes(send, changes):
    return send("PATCH", f"namespaces/apps/configmaps/{NOTES_MAP}?dryRun=All", changes)


@pytest.mark.parametrize(
    ("changes", "is_allowed"),
    [
        ({"data": {"new": note("w1")}}, True),
        ({"data": {"own": note("w1", is_lost=True)}}, True),
        ({"data": {"own": None, "discard.own": None}}, True),
        ({"data": {"lost": None}}, False),
        ({"data": {"new": note("w2")}}, False),
        ({"data": {"other": note("w1")}}, False),
        ({"data": {"other": None}}, False),
        ({"data": {"discard.other": None}}, False),
        ({"data": {"discard.lost": note("w1")}}, False),
        ({"immutable": True}, False),
    ],
)
def test_it_changes_only_the_notes_of_its_own_node(send, changes, is_allowed):
    said = change_notes(send, changes)
    assert json.loads(said)["kind"] == ("ConfigMap" if is_allowed else "Status"), said
    assert is_allowed or "denied request: a node keeper" in said


def test_it_reads_the_needed_images_and_no_pods(send):
    assert json.loads(send("GET", "namespaces/mlops-ml/configmaps/needed-images"))["kind"] == "ConfigMap"
    for path in ("pods", "namespaces/apps/pods", "namespaces/apps/pods/a/log", "namespaces/apps/secrets", "nodes"):
        assert json.loads(send("GET", path))["reason"] == "Forbidden", path
    assert json.loads(send("DELETE", "namespaces/apps/pods/a"))["reason"] == "Forbidden"


def test_it_sets_and_removes_the_label_of_its_own_node_only(patch):
    assert json.loads(patch("w1", SHORT))["metadata"]["labels"] == {"disk": "large", SHORT_DISK: "true"}
    without = patch("w1", {"metadata": {"labels": {SHORT_DISK: None}}})
    assert json.loads(without)["metadata"]["labels"] == {"disk": "large"}
    assert "only its own node" in patch("w2", {"metadata": {"labels": {SHORT_DISK: "yes"}}})


def test_it_labels_the_room_for_images_of_its_own_node_only(patch):
    for room in ("12", None):
        changes = {"metadata": {"labels": {IMAGE_ROOM: room}}}
        assert json.loads(patch("w1", changes))["metadata"]["labels"].get(IMAGE_ROOM) == room
    assert "only its own node" in patch("w2", {"metadata": {"labels": {IMAGE_ROOM: "12"}}})


@pytest.mark.parametrize(
    "changes",
    [
        {"spec": {"unschedulable": True}},
        {"spec": {"taints": [{"key": "a", "effect": "NoExecute"}]}},
        {"metadata": {"labels": {"new": "a"}}},
        {"metadata": {"labels": {"disk": "small"}}},
        {"metadata": {"labels": {"disk": None}}},
        {"metadata": {"annotations": {"new": "a"}}},
        {"metadata": {"finalizers": ["example.org/a"]}},
        {"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": "a", "uid": "1"}]}},
    ],
)
def test_it_changes_nothing_else(patch, changes):
    assert "changes only the label" in patch("w1", changes)
