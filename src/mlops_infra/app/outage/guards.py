"""May these hosts leave service now? Every command that interrupts a host asks this, at last under the run lock."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from mlops_infra.app.outage.leaving import Leaving, names_of
from mlops_infra.app.site.kubeconfig import CLUSTER_CA
from mlops_infra.core import UnitFact
from mlops_infra.doctor.probes import HAPROXY, KEEPALIVED
from mlops_infra.engine.failed_reads import MANIFEST_REMEDY, failed_reads
from mlops_infra.engine.manifest import read_manifest
from mlops_infra.engine.observation import MANIFEST, Observation
from mlops_infra.engine.quorum import majority
from mlops_infra.errors import InfraError
from mlops_infra.kube.placement import Stranded
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.admission import admission_probe, blocked_in
from mlops_infra.operations.removal import peer_url
from mlops_infra.operations.service import Reason
from mlops_infra.phases.lifecycle.outage import only_node
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["balances", "foreign_hosts", "foreign_platform", "obstacles", "refuse_obstacles"]

_Found = Iterator[tuple[str, str]]
"""What stands in the way, and the remedy."""


def obstacles(leaving: Leaving) -> tuple[PreflightFinding, ...]:
    """The answer: all that forbids it."""
    found = ((host, *one) for host in leaving.hosts for guard in GUARDS for one in guard(leaving, host))
    return tuple(PreflightFinding(host.name, "refuse", brief, "", remedy) for host, brief, remedy in found)


def refuse_obstacles(answer: Iterable[PreflightFinding]) -> None:
    """Raises InfraError with all of them."""
    if found := list(answer):
        raise InfraError(
            f"{', '.join(dict.fromkeys(one.host for one in found))} must not leave service now",
            details="\n".join(dict.fromkeys(f"{one.brief}\n  try: {one.remedy}" for one in found)),
            remedy="Fix what is listed, then run the same command again.",
        )


def foreign_platform(cluster: Cluster, seen: Observation, name: str) -> _Found:
    """Reports a machine that has the files of another platform, or of a cluster that no master of this one has."""
    manifest, ca = read_manifest(seen.of(name)), seen.of(name).value(CLUSTER_CA)
    ours = {seen.of(master.name).value(CLUSTER_CA) for master in cluster.hosts.masters if master.name != name} - {None}
    if failed_reads(seen.of(name), {MANIFEST} & seen.of(name).keys()):
        yield (
            f"{name} may belong to another platform: {MANIFEST.path} could not be read",
            f"run again, or correct its address. {MANIFEST_REMEDY}",
        )
    elif manifest is not None and manifest.cluster != cluster.name:
        yield f"{name} belongs to the platform {manifest.cluster}", "correct its address"
    elif ca and ours and ca not in ours:
        yield f"{name} belongs to another cluster: it has another CA", "correct its address"


def foreign_hosts(cluster: Cluster, seen: Observation) -> Iterator[PreflightFinding]:
    """`foreign_platform` for all observed hosts. Any write would record this platform there, and hide the mistake."""
    for name in seen.facts:
        yield from (PreflightFinding(name, "refuse", b, "", r) for b, r in foreign_platform(cluster, seen, name))


def _ours(leaving: Leaving, host: Host) -> _Found:
    # A dead node can be removed whatever has become of its machine, as long as that is not touched.
    if leaving.reason is not Reason.REMOVAL or leaving.now.is_ready(host.name):
        yield from foreign_platform(leaving.now.cluster, leaving.now.seen, host.name)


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


def balances(cluster: Cluster, seen: Observation, lb: Host) -> bool:
    """Whether this load balancer can serve the shared address."""
    units = (seen.of(lb.name).answer(unit) for unit in ((HAPROXY, KEEPALIVED) if cluster.lb.vip else (HAPROXY,)))
    return all(isinstance(unit, UnitFact) and unit.active == "active" for unit in units)


def _other_balancer(leaving: Leaving, host: Host) -> _Found:
    cluster = leaving.now.cluster
    others = [lb for lb in cluster.hosts.lb if lb != host]
    if host in cluster.hosts.lb and others and not any(balances(cluster, leaving.now.seen, lb) for lb in others):
        yield "no other load balancer runs both HAProxy and keepalived", "mlops-infra doctor --only lb"


def _place_for_pods(leaving: Leaving, host: Host) -> _Found:
    if leaving.allowed.pods or not leaving.drains(host) or not leaving.is_last_place(host):
        return
    if only_node(leaving.now.cluster) == host.name:
        # The only node has to be upgraded and rebooted too: the plan says that its pods are down meanwhile.
        if leaving.reason in (Reason.MAINTENANCE, Reason.REMOVAL):
            yield f"{host.name} is the last node for ordinary pods: none of them could run", "--allow-pod-loss"
    elif leaving.runs(host):
        remedy = "return another node to service (mlops-infra status), or add --allow-pod-loss"
        yield "no other node takes ordinary pods now: none of them could run", remedy


def _bare_pods(leaving: Leaving, host: Host) -> _Found:
    bare = [pod.full_name for pod in leaving.now.pods if pod.node == host.name and not pod.kind]
    if bare and leaving.drains(host) and not leaving.allowed.pods:
        yield f"no controller would start these pods again: {', '.join(bare)}", "delete them, or add --allow-pod-loss"


def _volumes(leaving: Leaving, host: Host) -> _Found:
    claims, allowed = leaving.lost_claims(host), leaving.allowed
    if allowed.volumes and allowed.named is not None and (new := [one for one in claims if one not in allowed.named]):
        yield f"it has volumes that the plan did not name: {', '.join(new)}", "run the same command again"
    if claims and not allowed.volumes:
        now, remedy = leaving.now, "copy their data, and add --allow-volume-loss"
        if (others := now.places(leaving.hosts)) and not leaving.allowed.moved:
            emptiest = now.emptiest([one.name for one in others], {name.partition("/")[0] for name in claims})
            remedy += "; or move them" + ("" if now.cluster.backup.saves_volumes else ", with `backup.volumes` on")
            remedy += f": mlops-infra {now.cluster.role(host.name)}s remove {host.name} "
            remedy += f"--move-volumes-to {emptiest}"
        yield f"volumes on its disk would be lost: {', '.join(claims)}", remedy


def _other_node(leaving: Leaving, host: Host) -> _Found:
    """An upgrade or a reboot ends in minutes, and has to pass every node: there the plan only names these pods."""
    if leaving.reason in (Reason.MAINTENANCE, Reason.REMOVAL) and not leaving.allowed.pods:
        for why in () if leaving.is_last_place(host) else (Stranded.SELECTOR, Stranded.ROOM):
            if pods := [pod for pod in leaving.evicted(host) if leaving.stranded.get(pod) is why]:
                yield (
                    f"pods of {names_of(pods)} could not run: {why.value}",
                    "make room for them, or add --allow-pod-loss",
                )


def _last_pods(leaving: Leaving, host: Host) -> _Found:
    """A workload whose other pods are not ready may be one that did not come back after the last drain."""
    evicted = [] if leaving.allowed.pods or leaving.is_last_place(host) else leaving.evicted(host)
    for key, count in Counter((pod.kind, pod.workload) for pod in evicted if pod.is_ready).items():
        if (one := leaving.now.workloads.get(key)) and count >= one.ready and count < one.wanted:
            brief = f"{one.full_name} has {one.ready} of {one.wanted} ready pods, and all of them are on {host.name}"
            yield brief, "repair it (mlops-infra doctor), or add --allow-pod-loss"


def _budgets(leaving: Leaving, host: Host) -> _Found:
    for pod in () if leaving.is_last_place(host) else leaving.evicted(host):
        if len(names := [budget.name for budget in leaving.now.budgets if budget.covers(pod)]) > 1:
            brief = (
                f"pods of {pod.workload} have several disruption budgets, so the API evicts none: {', '.join(names)}"
            )
            yield brief, f"kubectl -n {pod.namespace} delete pdb {names[-1]}"


def _webhooks(leaving: Leaving, host: Host) -> _Found:
    now, master = leaving.now, leaving.now.drainer(host)
    if (probe := admission_probe(now.seen.api, leaving.evicted(host), master.own_api_server)) is None:
        return
    blocked = blocked_in(now.platform.look({master.name: frozenset({probe})}).of(master.name).value(probe))
    for action, what in (("evict", "be evicted"), ("create", "start again")):
        if (some := [one for one in blocked if one.action == action]) and (
            action == "evict" or not leaving.allowed.pods
        ):
            workloads = ", ".join(dict.fromkeys(one.workload for one in some))
            yield f"pods of {workloads} could not {what}: {some[0].error}", "mlops-infra doctor --only extensions"


GUARDS: tuple[Callable[[Leaving, Host], _Found], ...] = (
    _ours, _quorum, _other_balancer, _volumes,
    _place_for_pods, _bare_pods, _other_node, _last_pods, _budgets, _webhooks,
)  # fmt: skip
