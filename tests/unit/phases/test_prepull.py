"""Which images a node pulls before it joins."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from mlops_infra.core import ABSENT, Facts, PutFile, Stat, StatFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.passes.prepull import Prepull
from mlops_infra.phases.programs import install_phases


def pulls(cluster: Cluster, context: PhaseContext) -> dict[str, Prepull]:
    steps = [step for phase in install_phases(cluster, context) if phase.name == "runtime" for step in phase.steps]
    return {step.host: resource for step in steps for resource in step.resources if isinstance(resource, Prepull)}


def test_daemons_are_pulled_on_all_nodes_and_the_rest_on_three_workers(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    workers = [{"name": f"w{n}", "address": f"10.0.0.{n}"} for n in range(10, 15)]
    masters = [{"name": "m1", "address": "10.0.0.1"}]
    cluster = make(hosts={"masters": masters, "workers": workers}, storage={"class": "local-path"})
    found = pulls(cluster, context)
    assert sorted(found) == ["m1", "w10", "w11", "w12", "w13", "w14"]
    assert all("ghcr.io/flannel-io/flannel:v2" in one.script for one in found.values())
    # The image in local-path's ConfigMap, too.
    homes = {name for name, one in found.items() if "busybox" in one.script and "local-path-provisioner" in one.script}
    assert homes == {"w10", "w11", "w12"}
    order = found["w10"].script
    assert order.index("flannel:v2") < order.index("local-path-provisioner")


def test_a_node_that_has_joined_pulls_nothing(cluster: Cluster, context: PhaseContext) -> None:
    (one, *_) = pulls(cluster, context).values()
    bare: dict[Any, Any] = dict.fromkeys(one.probes(), ABSENT)
    change = one.diff(Facts(bare))
    assert change is not None and isinstance(change.actions[0], PutFile)
    joined = {**bare, Stat("/etc/kubernetes/kubelet.conf"): StatFact("file", 0o600, "root", "root", 10)}
    assert one.diff(Facts(joined)) is None
