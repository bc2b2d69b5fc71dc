"""Adopted nodes: what is missing is added, and nothing that serves is changed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from mlops_infra.addons.policies.host import no_rules
from mlops_infra.core import API, Change, CommandFact, Facts, ReadText, StatFact
from mlops_infra.engine.manifest import manifest_change
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.adopted import left_alone, managed_components, not_yet_managed
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.kubelet_flags import FLAGS_FILE
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.host.runtime import runtime_phase
from mlops_infra.phases.kubeadm.config import join_document
from mlops_infra.phases.programs import install_phases
from mlops_infra.resources.removals import files_of

THERE = StatFact("file", 0o600, "root", "root", 1)
NO_GATE = dict.fromkeys(no_rules().probes(), CommandFact(0, ""))
ADDED = {
    "directory:/var/lib/mlops-infra",
    "file:/etc/apt/apt.conf.d/52mlops-infra",
    "file:/etc/needrestart/conf.d/mlops-infra.conf",
    "file:/etc/needrestart/conf.d/mlops-infra-nvidia.conf",
    "packages:base",
    "symlink:/var/lib/mlops-infra/resolv.conf",
}
KUBELET = {ReadText("/var/lib/kubelet/config.yaml"): "kind: KubeletConfiguration\ncgroupDriver: cgroupfs\n"}


@pytest.fixture
def cluster(make: Callable[..., Cluster]) -> Cluster:
    """Built by somebody else, except worker-3, which joined later."""
    made = make(network={"cni": "none"}, security={"firewall": False})
    groups = {
        role: tuple(h.model_copy(update={"adopted": h.name != "worker-3"}) for h in getattr(made.hosts, role))
        for role in ("masters", "workers")
    }
    return made.with_hosts(lb=(), **groups)


def changes(cluster: Cluster, context: PhaseContext, host: str, facts: Facts) -> Iterator[Change]:
    for step in (s for phase in install_phases(cluster, context) for s in phase.steps):
        if step.host == host:
            yield from (change for r in step.resources if (change := r.diff(facts)) is not None)


def test_only_what_is_missing_is_added_to_a_node(cluster: Cluster, context: PhaseContext) -> None:
    found = tuple(changes(cluster, context, "worker-1", Facts({JOINED: THERE, **KUBELET, **NO_GATE})))
    assert {change.resource for change in found} == ADDED
    assert not [handler.id for change in found for handler in change.notifies]


def test_masters_get_timers_and_keep_their_control_plane(cluster: Cluster, context: PhaseContext) -> None:
    found = tuple(changes(cluster, context, "master-1", Facts({JOINED: THERE, **KUBELET, **NO_GATE})))
    others = [c.resource for c in found if c.resource not in ADDED and "mlops-infra" not in c.resource]
    assert others == ["directory:/var/lib/prometheus/node-exporter"]
    assert not [change for change in found if change.disruptive]


def test_the_settings_that_kubeadm_gives_to_new_nodes_stay(cluster: Cluster, context: PhaseContext) -> None:
    facts = Facts({JOINED: THERE, **KUBELET})
    assert "kubelet-settings" not in {change.resource for change in changes(cluster, context, "worker-3", facts)}
    managed = cluster.with_hosts(masters=(), workers=cluster.hosts.workers[2:])
    assert not managed.is_adopted


@pytest.mark.parametrize("host", ["master-2", "worker-3"])
def test_a_joining_node_gets_the_settings_that_fit_its_own_host(cluster, make, host):
    def flags(joined):
        registration = join_document(joined, joined.host_named(host))["nodeRegistration"]
        return {one["name"]: one["value"] for one in registration["kubeletExtraArgs"]}

    own = {"cgroup-driver": "systemd", "resolv-conf": "/var/lib/mlops-infra/resolv.conf"}
    assert flags(cluster) | {"config-dir": "/etc/mlops-infra/kubelet"} == flags(make()) | own
    assert not own.keys() & flags(make())


def test_a_joined_node_has_these_settings_again_after_its_flags_were_lost(cluster, context):
    (step,) = (step for step in runtime_phase(cluster, context).steps if step.host == "worker-3")
    (flags,) = (one for one in step.resources if one.id == "kubelet-flags")
    (put,) = flags.diff(Facts({JOINED: THERE, FLAGS_FILE: ""})).actions
    assert b"--cgroup-driver=systemd --resolv-conf=/var/lib/mlops-infra/resolv.conf" in put.content


def test_a_reinstalled_machine_gets_everything(cluster: Cluster, context: PhaseContext) -> None:
    found = {change.resource for change in changes(cluster, context, "worker-1", Facts())}
    assert {"packages:containerd", "file:/etc/containerd/config.toml", "packages:kubernetes"} <= found


def test_what_stays_is_named_with_its_hosts(cluster: Cluster, context: PhaseContext) -> None:
    facts = {name: Facts({JOINED: THERE, **KUBELET}) for name in ("worker-1", "worker-2")} | {API: Facts()}
    phases = install_phases(cluster, context)
    notes = left_alone(phases, facts, in_full=True)
    assert "worker-1, worker-2: stays as it is: configuration of the kubelet (cgroupDriver, resolvConf" in str(notes)
    (note,) = left_alone(phases, facts, in_full=False)
    assert f"{len(notes)} settings" in note


def test_what_stays_is_not_ours_to_remove(cluster: Cluster, context: PhaseContext) -> None:
    phases: Any = install_phases(cluster, context)
    resources = [r for phase in phases for step in phase.steps if step.host == "worker-1" for r in step.resources]
    facts = Facts({JOINED: THERE})
    (action,) = manifest_change(facts, resources, run_id="1", cluster="site").actions
    text = action.content.decode()  # type: ignore[union-attr]
    files = files_of(Facts({ReadText("/var/lib/mlops-infra/manifest.json"): text}))
    assert "/etc/containerd/config.toml" not in files
    assert "/etc/apt/apt.conf.d/52mlops-infra" in files


def test_an_upgrade_waits_until_the_nodes_are_managed(cluster: Cluster) -> None:
    found = tuple(not_yet_managed(cluster))
    assert [f.host for f in found] == [*(f"master-{n}" for n in (1, 2, 3)), "worker-1", "worker-2"]
    assert {f.severity for f in found} == {"refuse"}


def test_versions_of_others_are_not_ours_to_upgrade(cluster: Cluster) -> None:
    assert not {"containerd", "flannel", "traefik"} & managed_components(cluster)
    assert {"kubernetes", "metallb", "grafana"} <= managed_components(cluster)
