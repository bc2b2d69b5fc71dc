"""`metallb status`, and the checks of `metallb set-pool`, which protects addresses in use."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from mlops_infra.addons.metallb.address_guard import losses, overlaps, pools_after
from mlops_infra.addons.metallb.arp import ArpReplies, arp_probe, parse_replies
from mlops_infra.addons.metallb.state import (
    BalancedService,
    MetallbState,
    metallb_probes,
    ranges_of,
    state_of,
)
from mlops_infra.app.no_api import api_unreachable
from mlops_infra.app.platform import Platform
from mlops_infra.common.waiting import attempts
from mlops_infra.core import API, Command, Facts
from mlops_infra.engine.failed_reads import failed_reads, require_reads, unread_error
from mlops_infra.engine.run import Engine
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.edit import REMOVED, changed_text, exact_text
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.metallb import DEFAULT_POOL, keys_of_ranges
from mlops_infra.model.sections.pool_ranges import addresses_in, completed, count, written
from mlops_infra.model.sections.ranges import Range

__all__ = ["PoolChange", "PoolRequest", "prepare", "read_state", "refuse", "wait_until_answered"]

PROBED = 1024
"""At most this many addresses of the new ranges are probed by ARP, the first ones."""
ANSWER_SECONDS = 90.0


@dataclass(frozen=True, slots=True)
class PoolRequest:
    """The requested change: the ranges as typed, and the pool's name."""

    ranges: tuple[str, ...]
    pool: str = DEFAULT_POOL
    allow_readdress: bool = False


@dataclass(frozen=True, slots=True)
class PoolChange:
    """A change of a pool, its effect on Services, and the reasons that forbid it. `text`: the new cluster.yaml."""

    pool: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    text: str = field(repr=False)
    keep: tuple[BalancedService, ...] = ()
    lose: tuple[BalancedService, ...] = ()
    waiting: tuple[BalancedService, ...] = ()
    refusals: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


def read_state(platform: Platform) -> MetallbState:
    """Reads the state from the API, and the announcing nodes from the network. Raises UnreachableError if no API server
    responds."""
    cluster = platform.cluster
    with _engine_of(platform) as engine:
        state = _state(engine)
        if not any(s.addresses for s in state.services):
            return state
        return _with_nodes(cluster, state, _arp_replies(engine, cluster, _announcement_probe(cluster, state)))


def prepare(platform: Platform, wanted: PoolRequest) -> PoolChange:
    """Checks the change against cluster.yaml, the cluster and the network. Writes nothing.

    Raises UsageError for invalid ranges, UnreachableError if no API server responds.
    """
    cluster, config = platform.cluster, platform.context.site.config
    try:
        ranges = completed(wanted.ranges, cluster.network.node_cidr)
    except ValueError as error:
        raise UsageError(str(error), remedy="mlops-infra metallb set-pool 10.110.190.100-110") from error
    prober = _prober(cluster)
    tested = [address for one in ranges for address in addresses_in(one, PROBED)][:PROBED]
    nodes = [host.node_address for host in cluster.all_hosts]
    probe = arp_probe(prober.node_address, [*nodes, *tested])
    with _engine_of(platform) as engine:
        observation = engine.observe({**metallb_probes(), prober.name: frozenset({probe})})
    state = _whole_state(observation.api)
    replies = parse_replies(observation.of(prober.name), probe)
    text, then, problems = _edited(config, wanted.pool, ranges)
    before, after = _current(cluster, wanted.pool), tuple(map(written, ranges))
    change = PoolChange(wanted.pool, before, after, text, waiting=state.waiting)
    if then is not None:
        change = _with_effects(change, then, state, allow_readdress=wanted.allow_readdress)
    refusals = [*problems, *_outside(cluster, wanted.pool, ranges, replies), *change.refusals]
    notes = list(change.notes)
    if isinstance(replies, ArpReplies):
        refusals += _in_use(cluster, tested, state, replies)
    else:
        notes.append(f"{prober.name} could not check by ARP whether the range is in use: {replies}")
    if sum(map(count, ranges)) > PROBED:
        notes.append(f"only the first {PROBED} addresses were checked by ARP")
    return replace(change, refusals=tuple(dict.fromkeys(refusals)), notes=tuple(notes))


def refuse(change: PoolChange) -> None:
    """Raises InfraError if something forbids the change."""
    if change.refusals:
        lost = bool(change.lose) and any("would lose" in r for r in change.refusals)
        raise InfraError(
            f"The pool {change.pool} and cluster.yaml were not changed",
            details="\n".join(change.refusals),
            cause="A pool must keep the addresses in use, and must not have addresses of other machines.",
            remedy="Choose another range"
            + (", or add --allow-readdress: these Services get other addresses." if lost else ", or free this one."),
        )


def wait_until_answered(
    platform: Platform, report: Callable[[str], None], seconds: float = ANSWER_SECONDS
) -> MetallbState:
    """Waits until every Service of type LoadBalancer has an address that answers ARP and accepts connections.

    Raises InfraError with the Services that do not after `seconds`.
    """
    seconds *= platform.cluster.timeouts.scale
    cluster, reported = platform.cluster, ""
    with _engine_of(platform) as engine:
        for _ in attempts(seconds, 1):
            seen = engine.observe(metallb_probes())
            failed = failed_reads(seen.api, metallb_probes()[API])
            if failed and seen.api_host is not None:
                # The pool has been applied, so a busy API server is no reason to give up.
                problems = [unread_error(failed, API).brief]
                continue
            state = _whole_state(seen.api)
            ports = [(a, s.ports[0]) for s in state.services for a in s.addresses if s.ports]
            replies = _arp_replies(engine, cluster, _announcement_probe(cluster, state, ports))
            hears_all = not cluster.runs_pods(_prober(cluster))
            problems = [p for s in state.services if (p := _problem(s, state, replies, hears_all=hears_all))]
            if not problems:
                return _with_nodes(cluster, state, replies)
            if "; ".join(problems) != reported:
                reported = "; ".join(problems)
                report(f"waiting: {reported}")
    raise InfraError(
        f"Not all Services respond at their address after {seconds:.0f} s",
        details="\n".join(problems),
        cause="The Service has no ready pod, the pool is full, or no speaker announces the address.",
        remedy="mlops-infra metallb status",
    )


def _engine_of(platform: Platform) -> Engine:
    """An engine over the masters, for the API, and the host that sends ARP requests."""
    cluster = platform.cluster
    return platform.engine_over(dict.fromkeys([_prober(cluster).name, *(h.name for h in cluster.hosts.masters)]))


def _arp_replies(engine: Engine, cluster: Cluster, probe: Command) -> ArpReplies | str:
    prober = _prober(cluster).name
    return parse_replies(engine.observe({prober: frozenset({probe})}).of(prober), probe)


def _announcement_probe(cluster: Cluster, state: MetallbState, ports: Iterable[tuple[str, int]] = ()) -> Command:
    """Also probes the hosts' own addresses, to map MAC addresses to hosts."""
    hosts = [host.node_address for host in cluster.all_hosts]
    return arp_probe(_prober(cluster).node_address, [*hosts, *(a for s in state.services for a in s.addresses)], ports)


def _with_nodes(cluster: Cluster, state: MetallbState, replies: ArpReplies | str) -> MetallbState:
    """The state with the nodes that answer ARP now. MetalLB's own status is late, and keeps the name of a failed node.

    It is still used if no host answered the prober (which may be in another network segment).
    """
    if isinstance(replies, str) or not any(replies.answers.get(host.node_address) for host in cluster.all_hosts):
        return state
    names = _macs(cluster, replies)

    def node(service: BalancedService) -> str:
        macs = sorted(mac for address in service.addresses[:1] for mac in replies.answers.get(address, ()))
        # A node does not hear its own replies.
        silent = service.node if cluster.runs_pods(_prober(cluster)) else ""
        return ", ".join(dict.fromkeys(names.get(mac, mac) for mac in macs)) or silent

    return replace(state, services=tuple(replace(s, node=node(s)) for s in state.services))


def _state(engine: Engine) -> MetallbState:
    api = engine.observe(metallb_probes()).api
    # A busy API server may miss one of the queries.
    if state_of(api).known and failed_reads(api, metallb_probes()[API]):
        api = engine.observe(metallb_probes()).api
    return _whole_state(api)


def _whole_state(api: Facts) -> MetallbState:
    """Raises InfraError if a part of it could not be read."""
    state = state_of(api)
    if not state.known:
        remedy = "`mlops-infra status` shows which hosts respond; `mlops-infra up` installs the platform."
        raise api_unreachable("which addresses are in use", remedy=remedy)
    require_reads(api, metallb_probes()[API], API)
    return state


def _problem(
    service: BalancedService, state: MetallbState, replies: ArpReplies | str, *, hears_all: bool = True
) -> str:
    """Why a Service does not respond at its address, or empty. Only TCP ports can be checked.

    `hears_all`: False where the host that sends ARP requests may announce addresses itself; it does not hear its own
    replies.
    """
    if not service.addresses:
        return f"{service.full_name} has no address yet"
    pools = [r for pool in state.pools for r in ranges_of(pool.ranges)]
    if stale := [a for a in service.addresses if not _within(a, pools)]:
        return f"{service.full_name} still has {', '.join(stale)}, which is in no pool"
    if isinstance(replies, str):
        return ""
    for address in service.addresses:
        if hears_all and not replies.answers.get(address) and address not in replies.own:
            return f"{service.full_name}: no node answers ARP for {address}"
        if service.ports and (address, service.ports[0]) not in replies.serving:
            return f"{service.full_name}: {address} accepts no connection on port {service.ports[0]}"
    return ""


def _prober(cluster: Cluster) -> Host:
    """The host that sends ARP requests. A load balancer and a master without ordinary pods announce no addresses."""
    masters = cluster.hosts.masters
    return (*cluster.hosts.lb, *(m for m in masters if not cluster.runs_pods(m)), *masters)[0]


def _edited(config: Path, pool: str, ranges: tuple[Range, ...]) -> tuple[str, Cluster | None, list[str]]:
    """The new text of cluster.yaml, with its comments, and the platform it describes, or its problems."""
    text, new = exact_text(config), [written(one) for one in ranges]
    loaded = load_text(text, config, strict=False)
    before, keys = _current(loaded.cluster, pool), keys_of_ranges(loaded.document, pool)
    if before:
        # Entry by entry, to keep the comments.
        for index, one in enumerate(new):
            text = changed_text(text, config, (*keys, index), one)
        for index in reversed(range(len(ranges), len(before))):
            text = changed_text(text, config, (*keys, index), REMOVED)
    elif pool == DEFAULT_POOL or pool in loaded.cluster.metallb.pools:
        text = changed_text(text, config, keys, new)
    else:
        # A pool with a name is for the Services that request it.
        text = changed_text(text, config, keys, {"addresses": new, "auto_assign": False})
    try:
        return text, load_text(text, config, strict=False).cluster, []
    except ConfigProblems as wrong:
        return text, None, [problem.message for problem in wrong.problems]


def _current(cluster: Cluster, pool: str) -> tuple[str, ...]:
    return next((found.addresses for name, found in cluster.metallb.by_name() if name == pool), ())


def _with_effects(change: PoolChange, then: Cluster, state: MetallbState, *, allow_readdress: bool) -> PoolChange:
    """The change with its effect on Services. `then`: the platform after it."""
    lost = losses(then, state)
    lose = tuple(loss.service for loss in lost)
    keep = tuple(s for s in state.services if s.addresses and s not in lose)
    refusals = [] if allow_readdress else [f"{loss.brief}: {loss.why}" for loss in lost]
    refusals += [brief for brief, _ in overlaps(then, state)]
    needed, room = len(state.services), sum(count(r) for ranges in pools_after(then, state).values() for r in ranges)
    notes = (f"{room} addresses for {needed} Services: {needed - room} will get none",) if needed > room else ()
    return replace(change, keep=keep, lose=lose, refusals=tuple(refusals), notes=notes)


def _outside(cluster: Cluster, pool: str, ranges: Iterable[Range], replies: ArpReplies | str) -> list[str]:
    """Problems of ranges outside the hosts' network, where ARP cannot work."""
    network = cluster.network.node_cidr or (replies.network if isinstance(replies, ArpReplies) else "")
    if not network:
        return []
    home = Range.of_network(str(ipaddress.ip_network(network, strict=False)))
    named = cluster.metallb.pools.get(pool)
    outside = [] if named and named.routed else [one for one in ranges if not home.covers(one)]
    # `routed` is for ranges that the router sends here: only a person can know that, so it is set in the file.
    also = "; a pool with `routed: true` in cluster.yaml may be outside"
    problems = [f"{one} is not inside the hosts' network {network}{also}" for one in outside]
    return problems + [f"{one} includes {edge}, {what}" for one in ranges for edge, what in home.edges() if edge in one]


def _in_use(cluster: Cluster, tested: Iterable[str], state: MetallbState, replies: ArpReplies) -> list[str]:
    """Problems of addresses that answer ARP although MetalLB does not announce them."""
    nodes = _macs(cluster, replies)
    # The validation of cluster.yaml already refuses the addresses of hosts, with a better message.
    hosts = {host.node_address for host in cluster.all_hosts}
    assigned = {address: s for s in state.services for address in s.addresses}
    problems = []
    for address in (a for a in tested if a not in hosts):
        macs = replies.answers.get(address, frozenset())
        if address in replies.own:
            problems.append(f"{address} is an address of {_prober(cluster).name}")
        strangers = sorted(mac for mac in macs if mac not in nodes)
        if strangers:
            problems.append(f"{address} is in use by a machine outside the cluster with MAC {', '.join(strangers)}")
        elif macs and address not in assigned:
            names = ", ".join(sorted(nodes[mac] for mac in macs))
            problems.append(f"{address} is in use: {names} answers ARP for it, and it belongs to no Service")
    return problems


def _macs(cluster: Cluster, replies: ArpReplies) -> Mapping[str, str]:
    """MAC address → host."""
    known = {mac: _prober(cluster).name for mac in replies.own.values()}
    for host in cluster.all_hosts:
        known |= dict.fromkeys(replies.answers.get(host.node_address, ()), host.name)
    return known


def _within(address: str, ranges: Iterable[Range]) -> bool:
    return any(ipaddress.ip_address(address) in one for one in ranges)
