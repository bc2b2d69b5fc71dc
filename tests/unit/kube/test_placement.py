"""Where evicted pods can run."""

import pytest
from world import pod

from mlops_infra.kube.node import Node
from mlops_infra.kube.placement import Stranded, stranded
from mlops_infra.kube.pod import Pod

GPU = [{"resources": {"requests": {"nvidia.com/gpu": "1"}}}]
TAINT = {"key": "gpu", "value": "yes", "effect": "NoSchedule"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def node(taints=(), gpus=0):
    labels = {"zone": "a", "cards": "4"}
    return Node(
        {
            "metadata": {"name": "w2", "labels": labels},
            "spec": {"taints": taints},
            "status": {"allocatable": {"nvidia.com/gpu": gpus}},
        }
    )


def affinity(key, operator, *values, kind="matchExpressions"):
    term = {kind: [{"key": key, "operator": operator, "values": values}]}
    return {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}}


@pytest.mark.parametrize(
    ("spec", "other", "why"),
    [
        ({}, node(), None),
        ({"nodeSelector": {"zone": "b"}}, node(), Stranded.SELECTOR),
        (affinity("zone", "In", "a", "b"), node(), None),
        (affinity("zone", "NotIn", "a"), node(), Stranded.SELECTOR),
        (affinity("cards", "Gt", "2"), node(), None),
        (affinity("cards", "Lt", "2"), node(), Stranded.SELECTOR),
        (affinity("metadata.name", "In", "w1", kind="matchFields"), node(), Stranded.SELECTOR),
        ({}, node([TAINT]), Stranded.SELECTOR),
        ({}, node([{**TAINT, "effect": "PreferNoSchedule"}]), None),
        ({"tolerations": [{"key": "gpu", "value": "yes"}]}, node([TAINT]), None),
        ({"tolerations": [{"key": "gpu", "value": "no"}]}, node([TAINT]), Stranded.SELECTOR),
        ({"tolerations": [{"operator": "Exists"}]}, node([TAINT]), None),
        ({"containers": GPU}, node(gpus=2), None),
        ({"containers": GPU}, node(gpus=1), Stranded.ROOM),
        (
            {"affinity": {"podAntiAffinity": {REQUIRED: [{"labelSelector": {"matchLabels": {"app": "web"}}}]}}},
            node(),
            Stranded.REPLICAS,
        ),
    ],
)
def test_a_pod_needs_a_node_that_matches_and_has_room(spec, other, why):
    evicted, neighbour = Pod(pod("web-0", "w1", **spec)), Pod(pod("web-1", "w2", containers=GPU))
    assert stranded([evicted], [other], [evicted, neighbour]).get(evicted) is why


def test_two_pods_do_not_get_the_same_room():
    pods = [Pod(pod(f"web-{n}", "w1", containers=GPU)) for n in (0, 1)]
    assert list(stranded(pods, [node(gpus=1)], pods).values()) == [Stranded.ROOM]
