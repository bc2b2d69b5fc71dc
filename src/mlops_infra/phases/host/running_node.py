"""Changes that interrupt a node which already serves: marked as disruptive, rolled out, and proved by its health."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import Change, Facts, Handler, Kind, Probe, Rollout, Shell, Stat
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.host.health import health_of
from mlops_infra.render import render
from mlops_infra.resources import Wrapper, restart_unit

__all__ = [
    "JOINED",
    "UNPROVED",
    "WITH_RESTART",
    "NodeHealth",
    "OnRunningNode",
    "addon_health",
    "node_health",
    "node_rollout",
    "restart_kubelet",
]

JOINED = Stat("/etc/kubernetes/kubelet.conf")
"""There on a node that has joined (kubeadm writes it)."""
UNPROVED = Stat("/var/lib/mlops-infra/node-health")
"""There from before a restart until the node works again. Its content is whether the node worked before."""
WITH_RESTART = "checked before the next node"
"""The reason of `NodeHealth` beside a change that restarts something."""
HEALTH_SECONDS = 150
BATCHES = 4
"""Workers change in about this many batches."""


@dataclass(frozen=True, slots=True)
class OnRunningNode(Wrapper):
    """A resource whose change may restart containerd, the kubelet or a program of an add-on.

    On a host that lacks one of the files in `signs` it is the resource alone, as it is for a change that restarts
    nothing.
    """

    signs: tuple[Stat, ...] = (JOINED,)

    def probes(self) -> frozenset[Probe[Any]]:
        return self.resource.probes().union(self.signs)

    def diff(self, facts: Facts) -> Change | None:
        change = self.resource.diff(facts)
        if change is None or not change.notifies or any(facts.value(sign) is None for sign in self.signs):
            return change
        restarts = " and ".join(h.title for h in change.notifies if h.title.startswith("restart "))
        return replace(change, reason=f"{change.reason}; {restarts} on a running node, host by host", disruptive=True)


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """The node works after the restarts that `changes` cause. It comes before them.

    A node that worked before must be healthy again. One that did not may be what this run repairs: there it is enough
    that containerd responds, and that a kubelet which ran keeps running.
    Where the check failed, the next run repeats it before it goes on to other nodes.
    """

    changes: tuple[OnRunningNode, ...] = field(repr=False)
    before: str = field(repr=False)
    check: Handler = field(repr=False)
    unproved: Stat = UNPROVED

    id = "node-health"
    title = "node health after the restart"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({JOINED, self.unproved}).union(*(r.probes() for r in self.changes))

    def diff(self, facts: Facts) -> Change | None:
        if facts.value(JOINED) is None:
            return None
        restarts = any((change := r.diff(facts)) is not None and change.disruptive for r in self.changes)
        if not restarts and facts.value(self.unproved) is None:
            return None
        reason = WITH_RESTART if restarts else "not healthy after an earlier change"
        note = Shell("check the node before the restart", self.before, deadline=120)
        # Where something is restarted, that change is the disruptive one.
        return Change(self.id, self.title, Kind.RUN, reason, (note,), notifies=(self.check,), disruptive=not restarts)


def restart_kubelet() -> Handler:
    """Before a node has joined its kubelet has no configuration, and cannot start."""
    restart = restart_unit("kubelet.service")
    return replace(restart, script=f"if [ -e {JOINED.path} ]; then\n{restart.script}fi\n")


def node_health(cluster: Cluster, host: Host, changes: Iterable[OnRunningNode]) -> NodeHealth:
    """The check of this node around these changes."""
    health = health_of(cluster, host, HEALTH_SECONDS)
    before = render("hosts/node-health.sh.j2", before=True, **health.values)
    after = render("hosts/node-health.sh.j2", before=False, **health.values)
    # Twice: it also waits for the node after it has put old settings back.
    deadline = 2 * health.deadline
    check = Handler("node-health", after, order=90, deadline=deadline, title=f"{host.name} works again", is_check=True)
    return NodeHealth(tuple(changes), before, check)


def addon_health(cluster: Cluster, host: Host, changes: Iterable[OnRunningNode], addon: str) -> NodeHealth:
    """The check of this node around changes that restart a program of this add-on. Nothing is put back.

    It has its own note: the step `runtime` would stop at a shared one, before the add-on's step can repair the node.
    """
    noted = Stat(f"/var/lib/kubelet/mlops-infra-health-{addon}")
    health = health_of(cluster, host, HEALTH_SECONDS)
    before = render("hosts/addon-health.sh.j2", before=True, noted=noted.path, **health.values)
    after = render("hosts/addon-health.sh.j2", before=False, noted=noted.path, **health.values)
    title = f"{host.name} works again"
    check = Handler("node-health", after, order=90, deadline=health.deadline, title=title, is_check=True)
    return NodeHealth(tuple(changes), before, check, noted)


def node_rollout(cluster: Cluster) -> Rollout:
    """One worker first, then the masters one by one, then the other workers in batches.

    The first worker with GPUs is in no batch, because one without them shows nothing about GPUs.
    """
    workers = cluster.hosts.workers
    batch = max(1, len(workers) // BATCHES)
    alone = [host.name for host in cluster.hosts.masters]
    with_gpus = [host.name for host in workers if host.gpu]
    if batch > 1 and with_gpus and not workers[0].gpu:
        alone.append(with_gpus[0])
    return Rollout(tuple(alone), batch)
