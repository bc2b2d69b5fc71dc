"""Runs stay away from a short disk, and whoever waits for that reason is told."""

from __future__ import annotations

import pytest

from mlops_infra.kube.fit import matches
from mlops_infra.kube.node import Node
from mlops_infra.kube.pod import Pod
from mlops_infra.kube.queue import queued_jobs, why_no_node
from mlops_infra.pod.contract.short_disk import SHORT_DISK, avoiding_short_disks

PRESSURE = {"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"}
FULL = "the disk is full on w1 (an administrator sees why with `mlops-infra doctor`)"


def node(name, labels=(), taints=()):
    status = {"allocatable": {"cpu": "1", "pods": "9"}, "conditions": [{"type": "Ready", "status": "True"}]}
    return {"metadata": {"name": name, "labels": dict(labels)}, "spec": {"taints": list(taints)}, "status": status}


def pod(affinity, cpus="1"):
    return {"spec": {"affinity": affinity, "containers": [{"resources": {"requests": {"cpu": cpus}}}]}}


def reason_in_queue(template, nodes):
    spec = {"queueName": "default", "podSets": [{"count": 1, "template": template}]}
    workload = {"metadata": {"namespace": "apps", "name": "run", "creationTimestamp": ""}, "spec": spec}
    (job,) = queued_jobs([workload], [{"metadata": {"namespace": "apps", "name": "default"}}], [], nodes)
    return job.reason


@pytest.mark.parametrize("gpu", ["a", "b"])
def test_a_run_avoids_a_short_disk_with_each_type_of_gpu_that_it_accepts(gpu):
    terms = [{"matchExpressions": [{"key": "gpu", "operator": "In", "values": [name]}]} for name in "ab"]
    chosen = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    run = Pod(pod(avoiding_short_disks(chosen)))
    short = Node(node("w1", {"gpu": gpu, SHORT_DISK: "true"}))
    assert matches(run, Node(node("w1", {"gpu": gpu}))) and not matches(run, Node(node("w1", {"gpu": "c"})))
    assert not matches(run, short) and matches(Pod(pod(chosen)), short)


@pytest.mark.parametrize("full", [node("w1", {SHORT_DISK: "true"}), node("w1", taints=[PRESSURE])])
def test_a_run_that_waits_is_told_which_disk_is_full(full):
    run = pod(avoiding_short_disks({}))
    assert reason_in_queue(run, [full]) == why_no_node(Pod(run), [Node(full)]) == FULL
    large = pod(avoiding_short_disks({}), cpus="2")
    assert (
        reason_in_queue(large, [full, node("w2")]) == f"{FULL}; otherwise: needs 2 CPUs (cpu); no node has more than 1"
    )


def test_a_full_disk_is_no_reason_where_the_pod_could_not_go_anyway():
    reserved = node("w1", {SHORT_DISK: "true"}, [{"key": "reserved", "effect": "NoSchedule"}])
    assert "disk" not in reason_in_queue(pod(avoiding_short_disks({})), [reserved])
    assert "disk" not in why_no_node(Pod(pod({})), [Node(node("w1", {SHORT_DISK: "true"}))])
