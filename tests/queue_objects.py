"""Workloads, pods and a stand-in API for Kueue's sidecar: two nodes with two GPUs each, and two teams."""

import itertools
import json

from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract.load import LOAD

GPU, CLOCK = "nvidia.com/gpu", itertools.count(10**6)
GUARANTEES = {"vision": 2, "speech": 2}
SETTINGS = {"gpu": GPU, "guarantees": GUARANTEES, "weights": dict.fromkeys(GUARANTEES, 1), "grace": 90}
SETTINGS |= {"slices": {}, "is_monitored": False, "is_fair": False, "idle_gpus": 0}
HEALTHY = {"allocatable": {"cpu": "8", GPU: "2", "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]}
HEALTHY["capacity"] = HEALTHY["allocatable"]
NODES = [
    {
        "metadata": {"name": name, "labels": {"is": name}},
        "status": HEALTHY | {"addresses": [{"type": "InternalIP", "address": name}]},
    }
    for name in "ab"
]
NO_ROOM = {"conditions": [{"type": "PodScheduled", "message": "2 Insufficient nvidia.com/gpu"}]}
ONLY_B = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "is", "operator": "In", "values": ["b"]}]}]}
ON_B = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": ONLY_B}}


def named(name, **more):
    team, _, name = name.partition("/")
    stamps = {"creationTimestamp": str(next(CLOCK)), "resourceVersion": "1"}
    return {"namespace": team, "name": name, "uid": name, **stamps, **more}


def asking(gpus, cpu=1, resource=GPU, **spec):
    return {"containers": [{"resources": {"requests": {resource: gpus, "cpu": cpu}}}], **spec}


def pod(name, gpus, on="", resource=GPU, **meta):
    spec, status = asking(gpus, resource=resource, nodeName=on), {"hostIP": on} if on else NO_ROOM
    return [Object({"metadata": named(name, **meta), "spec": spec, "status": status})]


def job(name, gpus, on="", *, count=1, priority=0, really=None, person="", load=None, **spec):
    """A Workload with its pods. `on` has the reserved node of each, and `really` their true ones."""
    slices = [{"valuesPerLevel": [{"universal": node}], "podCounts": {"universal": 1}} for node in on]
    admission = {"podSetAssignments": [{"count": len(on), "topologyAssignment": {"slices": slices}}]}
    short = name.partition("/")[2]
    of_run = {"annotations": {"mlops/person": person}, "labels": {"mlops/id": short}}
    sets = [{"count": len(on) or count, "template": {"metadata": of_run, "spec": asking(gpus, **spec)}}]
    metadata = named(name, ownerReferences=[{"name": f"run-{short}", "uid": short}], annotations={})
    raw = {"metadata": metadata, "spec": {"queueName": "default", "priority": priority, "podSets": sets}}
    notes = {"kueue.x-k8s.io/workload": short, "mlops/person": person}
    if load:
        notes[LOAD] = load.to_json()
    pods = (pod(name, gpus, node, annotations=notes, labels=of_run["labels"])[0] for node in really or on)
    return [Object(raw | {"status": {"admission": admission} if on else {}}), *pods]


def split(objects):
    return [one for one in objects if "podSets" in one.spec], [one for one in objects if "podSets" not in one.spec]


class StandInApi:
    def __init__(self):
        self.patches = []
        self.objects = {}

    def items(self, path):
        return NODES if "nodes" in path else [{"metadata": {"name": "team-speech"}, "spec": {}}]

    def patch(self, path, changes):
        self.patches.append((path, changes))

    def get(self, path):
        return self.objects.get(path.rpartition("/")[2])

    def call(self, _, __, body):
        self.objects[body["metadata"]["name"]] = body

    def published(self, name):
        return json.loads(self.objects[name]["data"]["json"])
