"""May these hosts leave service now? Every command that interrupts a host asks this, at last under the run lock."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from mlops_infra.app.nodes.situation import Situation
from mlops_infra.core import UnitFact
from mlops_infra.doctor.probes import HAPROXY, KEEPALIVED
from mlops_infra.engine.manifest import read_manifest
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.quorum import majority
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import DRAINED
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.removal import peer_url
from mlops_infra.operations.service import Reason
from mlops_infra.phases.lifecycle.outage import Outage, only_node
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Allowed", "Leaving", "foreign_platform", "refuse_obstacles"]

_Found = Iterator[tuple[str, str]]
"""What stands in the way, and the remedy."""


@dataclass(frozen=True, slots=True)
class Allowed:
    """The losses that the person has named on the command line."""

    volumes: bool = False
    pods: bool = False


@dataclass(frozen=True, slots=True)
class Leaving:
    """Hosts that are to be out of service at the same time."""

    now: Situation
    hosts: Sequence[Host]
    reason: Reason
    allowed: Allowed = Allowed()

    def obstacles(self) -> tuple[PreflightFinding, ...]:
        found = ((host, *one) for host in self.hosts for guard in GUARDS for one in guard(self, host))
        return tuple(PreflightFinding(host.name, "refuse", brief, "", remedy) for host, brief, remedy in found)

    def outage(self, host: Host) -> Outage:
        now, cluster = self.now, self.now.cluster
        # Maintenance changes the configuration of HAProxy, which no load balancer may miss.
        balancers = cluster.hosts.lb if self.reason is Reason.MAINTENANCE else now.responding(cluster.hosts.lb)
        by = now.drainer(host, self.hosts.index(host))
        return Outage(cluster, host, self.reason, by, balancers, self.is_last_place(host), self.allowed.pods)

    def is_last_place(self, host: Host) -> bool:
        cluster = self.now.cluster
        return host in (cluster.pod_nodes or cluster.hosts.masters) and not self.now.places(self.hosts)

    def evicts(self, host: Host) -> bool:
        """Whether this node has pods to lose. One that an earlier run has drained has none."""
        node = self.now.nodes.get(host.name)
        return node is not None and self.outage(host).drains and not (node.is_cordoned and DRAINED in node.annotations)


def refuse_obstacles(obstacles: Iterable[PreflightFinding]) -> None:
    """Raises InfraError with all of them."""
    if found := list(obstacles):
        raise InfraError(
            f"{', '.join(dict.fromkeys(one.host for one in found))} must not leave service now",
            details="\n".join(dict.fromkeys(f"{one.brief}\n  try: {one.remedy}" for one in found)),
            remedy="Fix what is listed, then run the same command again.",
        )


def foreign_platform(cluster: Cluster, seen: Observation, name: str) -> _Found:
    manifest = read_manifest(seen.of(name))
    if manifest is not None and manifest.cluster != cluster.name:
        yield f"{name} belongs to the platform {manifest.cluster}", "correct its address"


def _ours(leaving: Leaving, host: Host) -> _Found:
    return foreign_platform(leaving.now.cluster, leaving.now.seen, host.name)


def _quorum(leaving: Leaving, host: Host) -> _Found:
    now, reason, masters = leaving.now, leaving.reason, leaving.now.cluster.hosts.masters
    if masters == (host,) and reason in (Reason.REMOVAL, Reason.MAINTENANCE):
        yield f"{host.name} is the only master", "add masters first; to rebuild a lost one: mlops-infra backup restore"
    if host not in masters or masters == (host,):
        return
    others = {one.name for one in now.voters if one.name != host.name and one.peer != peer_url(host.node_address)}
    members = len(others) if reason is Reason.REMOVAL else len(now.voters)
    # A restart may be the repair of a broken master. The engine checks their health directly before each one.
    up = others - now.maintenance.keys() if reason is Reason.RESTART else others & {m.name for m in now.working}
    if reason is Reason.RESTART and up == others:
        return
    if len(up) < majority(members) and (others or not now.voters):
        down, away = sorted(others - up), sorted(others & now.maintenance.keys())
        why = f": {', '.join(down)} {'is' if len(down) == 1 else 'are'} down or in maintenance" if down else ""
        repair = f"mlops-infra hosts maintenance off {away[0]}" if away else "mlops-infra doctor --only etcd,api"
        remedy = "add a third master to cluster.yaml: mlops-infra up" if now.voters and not down else repair
        yield f"etcd has {len(now.voters)} members, and no majority while {host.name} is off{why}", remedy


def _other_balancer(leaving: Leaving, host: Host) -> _Found:
    cluster, seen = leaving.now.cluster, leaving.now.seen

    def works(lb: Host) -> bool:
        units = (seen.of(lb.name).answer(unit) for unit in ((HAPROXY, KEEPALIVED) if cluster.lb.vip else (HAPROXY,)))
        return all(isinstance(unit, UnitFact) and unit.active == "active" for unit in units)

    others = [lb for lb in cluster.hosts.lb if lb != host]
    if host in cluster.hosts.lb and others and not any(map(works, others)):
        yield "no other load balancer runs both HAProxy and keepalived", "mlops-infra doctor --only lb"


def _place_for_pods(leaving: Leaving, host: Host) -> _Found:
    if leaving.allowed.pods or not leaving.evicts(host) or not leaving.is_last_place(host):
        return
    if only_node(leaving.now.cluster) == host.name:
        # The only node has to be upgraded and rebooted too: the plan says that its pods are down meanwhile.
        if leaving.reason in (Reason.MAINTENANCE, Reason.REMOVAL):
            yield f"{host.name} is the last node for ordinary pods: none of them could run", "--allow-pod-loss"
    elif leaving.now.is_ready(host.name):
        remedy = "return another node to service (mlops-infra status), or add --allow-pod-loss"
        yield "no other node takes ordinary pods now: none of them could run", remedy


def _bare_pods(leaving: Leaving, host: Host) -> _Found:
    bare = [pod.full_name for pod in leaving.now.pods if pod.node == host.name and not pod.kind]
    if bare and leaving.evicts(host) and not leaving.allowed.pods:
        yield f"no controller would start these pods again: {', '.join(bare)}", "delete them, or add --allow-pod-loss"


def _volumes(leaving: Leaving, host: Host) -> _Found:
    claims = [f"{claim.namespace}/{claim.name}" for claim in leaving.now.claims if claim.node == host.name]
    if claims and leaving.reason is Reason.REMOVAL and not leaving.allowed.volumes:
        yield f"volumes on its disk would be lost: {', '.join(claims)}", "copy their data, and add --allow-volume-loss"


GUARDS: tuple[Callable[[Leaving, Host], _Found], ...] = (
    _ours, _quorum, _other_balancer, _volumes, _place_for_pods, _bare_pods,
)  # fmt: skip
