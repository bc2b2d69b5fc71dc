"""What the node keeper tells the scheduler, Prometheus and its host."""

import json
from dataclasses import fields
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from mlops_infra.addons.ml.programs.keeper import users_pods
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import Origin
from mlops_infra.pod.contract.short_disk import SHORT_DISK
from mlops_infra.pod.watchdogs import node_state
from mlops_infra.pod.watchdogs.node_state import NeededImages, NodeMetrics, ShortDiskLabel

GIB = 2**30


class Cluster:
    namespace = "vision"

    def __init__(self):
        self.labels, self.pods, self.notes = {}, [], {}
        self.loses_answers = False

    def patch(self, path, changes):
        assert path == "/api/v1/nodes/w1"
        self.labels = {key: value for key, value in changes["metadata"]["labels"].items() if value}
        if self.loses_answers:
            raise RequestError("", 0, "timed out")

    def __call__(self, _method, what, **query):
        if self.loses_answers:
            raise RequestError("", 0, "timed out")
        if what == "configmaps/needed-images":
            return self._published_images()
        return {"items": self.pods} if what == "pods" else {"data": self.notes}

    def _published_images(self):
        """What the keeper of the ML services makes of the pods."""
        published = {}
        keeper = SimpleNamespace(patch=lambda _, changes: published.update(changes))
        with patch.object(users_pods, "Api", lambda _: self):
            users_pods.publish_needed_images(keeper, {"namespaces": [self.namespace]}, {})
        return published

    def add_pod(self, image, node, phase="Running", label="mlops/endpoint"):
        spec = {"nodeName": node, "containers": [{"image": image}]}
        self.pods.append({"metadata": {"labels": {label: "a"}}, "spec": spec, "status": {"phase": phase}})

    def add_note(self, run, node, why):
        origin = dict.fromkeys((field.name for field in fields(Origin)), "")
        origin |= {"id": run, "node": node, "person": "ada"}
        self.notes[run] = json.dumps({"origin": origin, "why": why, "time": 1, "until": 1, "is_lost": False})


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(node_state, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def test_the_label_follows_the_disk_at_once_and_after_a_restart(roomy_node, tmp_path, clock):
    cluster = Cluster()
    label = ShortDiskLabel(cluster, "w1", [tmp_path], print)
    for free, labels in ((24, {}), (22, {SHORT_DISK: "true"}), (24, {}), (5, {SHORT_DISK: "true"})):
        roomy_node.free = free * GIB
        label.update()
        assert cluster.labels == labels
    roomy_node.free = 50 * GIB
    ShortDiskLabel(cluster, "w1", [tmp_path], print).update()
    assert not cluster.labels


def test_a_label_whose_answer_was_lost_does_not_stay(roomy_node, tmp_path, clock):
    cluster = Cluster()
    label = ShortDiskLabel(cluster, "w1", [tmp_path], print)
    label.update()
    roomy_node.free = GIB
    cluster.loses_answers = True
    with pytest.raises(RequestError):
        label.update()
    roomy_node.free = 50 * GIB
    cluster.loses_answers = False
    label.update()
    assert not cluster.labels


@pytest.mark.parametrize(("free", "room"), [(40.5, "25"), (5, "0")])
def test_the_room_for_images_ends_where_the_kubelet_evicts(roomy_node, free, room):
    cluster = Cluster()
    roomy_node.free = int(free * GIB)
    node_state.label_image_room(cluster, "w1")
    assert cluster.labels == {"mlops-infra/image-room": room}


def test_the_metrics_name_the_results_that_wait_on_this_node(roomy_node, tmp_path):
    cluster = Cluster()
    cluster.add_note('a"\n1', "w1", "the disk is full")
    cluster.add_note("uploading", "w1", "")
    cluster.add_note("elsewhere", "w2", "the disk is full")
    roomy_node.free = GIB
    metrics = NodeMetrics([cluster], "w1", [tmp_path])
    metrics.read_waiting()
    assert metrics.page("/metrics").splitlines() == [
        "mlops_node_disk_is_short 1",
        r'mlops_node_unsaved_results{team="vision",run="a\"\n1"} 1',
    ]


def test_the_images_of_an_evicted_endpoint_stay_needed_until_it_is_gone(tmp_path, clock):
    cluster, file = Cluster(), tmp_path / "images"

    def listed_after(seconds):
        clock.now += seconds
        images.update()
        return file.read_text().split()

    cluster.add_pod("r.example/model:1", "w1")
    cluster.add_pod("r.example/elsewhere:1", "w2")
    cluster.add_pod("r.example/foreign:1", "w1", label="app")
    images = NeededImages(cluster, "w1", file)
    assert listed_after(0) == ["r.example/model:1"]
    cluster.pods[0]["status"]["phase"] = "Failed"
    images = NeededImages(cluster, "w1", file)
    assert listed_after(30) == ["r.example/model:1"], "neither the eviction nor a restart drops it"
    cluster.add_pod("r.example/model:1", "", "Pending")
    assert listed_after(86400) == ["r.example/model:1"]
    cluster.pods.pop()
    cluster.loses_answers = True
    with pytest.raises(RequestError):
        listed_after(86400)
    assert file.read_text()
    cluster.loses_answers = False
    assert listed_after(30) == []


def test_images_are_listed_as_containerd_names_them(tmp_path):
    cluster, imported = Cluster(), "sha256:" + "a" * 64
    for image in ("haproxy:3@sha256:ab", "python", imported):
        cluster.add_pod(image, "w1")
    NeededImages(cluster, "w1", tmp_path / "images").update()
    listed = (tmp_path / "images").read_text().split()
    assert listed == ["docker.io/library/haproxy@sha256:ab", "docker.io/library/python:latest", imported]
