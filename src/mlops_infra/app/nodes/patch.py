"""`hosts patch`: the distribution's updates, rolled through the hosts, with a reboot where they ask for one."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace

from mlops_infra.app.change import Person, apply_proposal
from mlops_infra.app.nodes.departure import nodes_of
from mlops_infra.app.nodes.maintenance import look_at_nodes, lost_majority, other_master
from mlops_infra.app.nodes.rounds import leader_last, leader_probes, next_workers
from mlops_infra.app.platform import Platform, Proposal, check_names, merged
from mlops_infra.app.preflight_report import refuse_problems
from mlops_infra.app.status import HAPROXY
from mlops_infra.core import API, Facts, Outcome, Phase, UnitFact
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.patch import BootState, boot_state
from mlops_infra.operations.service import REBOOT, UPGRADE, ServingNode
from mlops_infra.phases.lifecycle.maintenance import maintained
from mlops_infra.phases.lifecycle.patch import kernel_probe, updates_of
from mlops_infra.phases.lifecycle.serving import only_node
from mlops_infra.phases.programs import comeback_phases, reboot_phases, update_phases
from mlops_infra.phases.ready import NODES

__all__ = ["Patch", "PatchPlan", "Patched"]

BOOTING = 900
"""Seconds in which a machine must be back. Firmware of large servers takes several minutes."""


@dataclass(frozen=True, slots=True)
class PatchPlan:
    """`proposal`: the updates of all hosts. `reboots`: hosts that ask for a reboot already, and why. `returning`: nodes
    that an interrupted run left out of service. `notes`: what is away meanwhile, and who is left out."""

    proposal: Proposal
    hosts: tuple[Host, ...]
    reboots: Mapping[str, tuple[str, ...]]
    returning: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.CHANGES if self.proposal.plan.steps or self.reboots or self.returning else ExitCode.DONE


@dataclass(frozen=True, slots=True)
class Patched:
    """`rebooted`: seconds until each machine was back. `kept`: hosts that still need a reboot, and why they got none.

    `failed`: why the run stopped there, if it was not a step of a run.
    """

    runs: tuple[RunResult, ...]
    rebooted: Mapping[str, float] = field(default_factory=dict)
    kept: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    failed: InfraError | None = None

    @property
    def has_stopped(self) -> bool:
        return self.failed is not None or any(run.exit_code is not ExitCode.DONE for run in self.runs)

    @property
    def exit_code(self) -> ExitCode:
        if self.failed is not None:
            return ExitCode.FAILED
        worst = next((run.exit_code for run in self.runs if run.exit_code is not ExitCode.DONE), ExitCode.DONE)
        return worst or (ExitCode.PARTLY if self.kept else ExitCode.DONE)


@dataclass(frozen=True, slots=True)
class Patch:
    """`names`: of hosts; empty for all. `reboots`: whether machines are rebooted where their updates ask for it."""

    names: tuple[str, ...] = ()
    reboots: bool = True
    question: str = "Install the updates?"

    def plan(self, platform: Platform) -> PatchPlan:
        """Raises UsageError for a host that does not exist or is in maintenance, InfraError without an API."""
        cluster = platform.cluster
        seen = look_at_nodes(platform, "which nodes are in service")
        away = maintained(cluster, seen.facts, seen.api)
        hosts = _chosen(cluster, self.names, away)
        probes = {h.name: frozenset({updates_of(cluster, h).latest(), kernel_probe(cluster, h)}) for h in hosts}
        nodes = [ServingNode(host.name, "") for host in hosts]
        in_use = frozenset(probe for node in nodes for probe in node.balancer_probes)
        asked = merged(probes, {lb.name: in_use for lb in cluster.hosts.lb})
        with platform.engine_over(asked) as engine:
            states = engine.observe(merged(asked, leader_probes(cluster)))
        returning = tuple(
            node.name
            for node in nodes
            if REBOOT in _marks(seen, node.name) or any(node.has_left(states.of(lb.name)) for lb in cluster.hosts.lb)
        )
        _check_answers(cluster, hosts, states)
        order = (*cluster.hosts.lb, *leader_last(cluster, states), *cluster.hosts.workers)
        hosts = tuple(host for host in order if host in hosts)
        boots = {h.name: _state(cluster, h, states.of(h.name)) for h in hosts}
        left_out = () if self.names else tuple(f"{name} is in maintenance and gets no updates" for name in away)
        proposal = platform.plan_only(update_phases(cluster, hosts), ())
        reboots = {name: state.reasons for name, state in boots.items() if state.reasons} if self.reboots else {}
        touched = {step.id.host for step in proposal.plan.steps} | reboots.keys()
        return PatchPlan(
            proposal,
            hosts,
            reboots,
            returning,
            (*left_out, *(_interruptions(cluster, touched, boots) if self.reboots else ())),
        )

    def is_needed(self, planned: PatchPlan) -> bool:
        return planned.exit_code is not ExitCode.DONE or bool(planned.proposal.plan.problems)

    def refuse(self, planned: PatchPlan) -> None:
        """Raises InfraError where a host did not respond: a failure in the middle would leave more to repair."""
        refuse_problems(planned.proposal.plan.problems, "Nothing was installed")

    def apply(self, platform: Platform, person: Person, planned: PatchPlan) -> Patched:
        """Round after round. The first failure stops the rest."""
        rollout = _Rollout(platform, person, self.reboots, planned.returning)
        try:
            for hosts in _rounds(platform, planned):
                rollout.patch(hosts)
                if rollout.done.has_stopped:
                    break
        except InfraError as error:
            return replace(rollout.done, failed=error)
        return rollout.done


def _rounds(platform: Platform, planned: PatchPlan) -> Iterator[tuple[Host, ...]]:
    """Each host alone up to the first worker, which shows whether the updates work. Then several workers at a time."""
    cluster = platform.cluster
    # No other node leaves while one is still out of service.
    yield from ((host,) for host in planned.hosts if host.name in planned.returning)
    names = ({step.id.host for step in planned.proposal.plan.steps} | planned.reboots.keys()) - {*planned.returning}
    waiting, is_tried = [host for host in planned.hosts if host.name in names], False
    while waiting:
        hosts = tuple(waiting[:1])
        if is_tried and len(waiting) > 1:
            hosts = next_workers(cluster, look_at_nodes(platform, "where pods run", OBJECTS).api, waiting)
        yield hosts
        waiting, is_tried = [host for host in waiting if host not in hosts], hosts[0] in cluster.hosts.workers


@dataclass(slots=True)
class _Rollout:
    """`returning`: nodes that an interrupted run left out of service. `done`: what has happened so far."""

    platform: Platform
    person: Person
    reboots: bool
    returning: tuple[str, ...]
    done: Patched = field(default_factory=lambda: Patched(()))

    def patch(self, hosts: Sequence[Host]) -> None:
        """Updates, reboot and return of one host, or of several workers.

        Raises InfraError where a host must not be rebooted, or is not back in time.
        """
        cluster = self.platform.cluster
        self._check_other_balancer(hosts[0])
        self._apply(update_phases(cluster, hosts))
        if self.done.has_stopped:
            return
        states, due = self._boot_states(hosts), {}
        for host in hosts:
            if (state := states.get(host.name)) is None:
                raise InfraError("it no longer responds after its updates", host=host.name, remedy="mlops-infra doctor")
            if state.reasons and (state.risks or not self.reboots):
                self.done = replace(self.done, kept={**self.done.kept, host.name: state.risks or state.reasons})
            elif state.reasons:
                due[host.name] = state
            if host.name in self.returning and host.name not in due:
                by = other_master(cluster, host, look_at_nodes(self.platform, f"whether {host.name} is back"))
                self._apply(comeback_phases(cluster, host, by, state.boot))
        if due:
            self._reboot([host for host in hosts if host.name in due], due)

    def _reboot(self, hosts: Sequence[Host], old: Mapping[str, BootState]) -> None:
        """A node that was rebooted returns, also where another could not leave."""
        cluster, by = self.platform.cluster, self._evictor(hosts[0])
        self._check_other_balancer(hosts[0])
        for name, state in old.items():
            self.person.note(f"{name} is rebooted: {', '.join(state.reasons)}")
        started = time.monotonic()
        run = self._apply(phase for h in hosts for phase in reboot_phases(cluster, h, by, old[h.name].boot))
        down = {r.id.host for r in run.results if r.outcome is Outcome.CHANGED}
        away = [host for host in hosts if host.name in down or not self.done.has_stopped]
        booting = BOOTING * cluster.timeouts.scale
        deadline = time.monotonic() + booting
        while away and self.done.runs[-1].exit_code is not ExitCode.INTERRUPTED:
            if time.monotonic() > deadline:
                raise InfraError(
                    f"it is not back {booting // 60} minutes after its reboot",
                    host=away[0].name,
                    cause="It does not boot, or its network has changed: check its console.",
                    remedy="Start it, then run the same command again: it returns the node to service.",
                )
            time.sleep(1)
            boots = {name: s.boot for name, s in self._boot_states(away).items() if s.boot not in ("", old[name].boot)}
            back = [host for host in away if host.name in boots and self._serves(host)]
            seconds = {host.name: time.monotonic() - started for host in back}
            self.done = replace(self.done, rebooted={**self.done.rebooted, **seconds})
            if back and by is not None:
                self._apply(phase for host in back for phase in comeback_phases(cluster, host, by, boots[host.name]))
            away = [host for host in away if host not in back]

    def _evictor(self, host: Host) -> Host | None:
        """The master that drains it; None for a load balancer and the only master.

        Raises InfraError where etcd would lose its majority.
        """
        cluster = self.platform.cluster
        if host in cluster.hosts.lb or cluster.hosts.masters == (host,):
            return None
        seen = look_at_nodes(self.platform, f"what {host.name} serves")
        by = other_master(cluster, host, seen)
        if host in cluster.hosts.masters and (reason := lost_majority(cluster, host, seen)):
            raise InfraError(f"it was not rebooted: {reason}", host=host.name, remedy="mlops-infra doctor --only etcd")
        return by

    def _apply(self, phases: Iterable[Phase]) -> RunResult:
        proposal = self.platform.plan_only(phases, ())
        run = apply_proposal(self.platform, self.person, proposal, exactly=False)
        proposal.engine.close()  # each host has several runs
        self.done = replace(self.done, runs=(*self.done.runs, run))
        return run

    def _boot_states(self, hosts: Iterable[Host]) -> dict[str, BootState]:
        """Of those that respond."""
        probes = {host.name: kernel_probe(self.platform.cluster, host) for host in hosts}
        with self.platform.engine_over(probes) as engine:
            seen = engine.observe({name: frozenset({probe}) for name, probe in probes.items()})
        return {name: state for name, probe in probes.items() if (state := boot_state(seen.of(name), probe))}

    def _serves(self, host: Host) -> bool:
        """Whether what only this machine serves is back."""
        if self.platform.cluster.hosts.masters == (host,):
            with self.platform.engine_over([host.name]) as engine:
                return engine.observe({API: frozenset({NODES})}).api.value(NODES) is not None
        return host not in self.platform.cluster.hosts.lb or host.name in self._balancers([host])

    def _check_other_balancer(self, host: Host) -> None:
        balancers = self.platform.cluster.hosts.lb
        if host in balancers and len(balancers) > 1 and not self._balancers(lb for lb in balancers if lb != host):
            raise InfraError(
                "it stays in service: no other load balancer works",
                host=host.name,
                remedy="mlops-infra doctor --only lb",
            )

    def _balancers(self, hosts: Iterable[Host]) -> set[str]:
        """Those on which HAProxy runs."""
        names = [host.name for host in hosts]
        with self.platform.engine_over(names) as engine:
            seen = engine.observe({name: frozenset({HAPROXY}) for name in names})
        units = {name: seen.of(name).answer(HAPROXY) for name in names}
        return {name for name, unit in units.items() if isinstance(unit, UnitFact) and unit.active == "active"}


def _chosen(cluster: Cluster, names: Iterable[str], away: Mapping[str, str]) -> tuple[Host, ...]:
    check_names(cluster, names)
    for name in names:
        if name in away:
            raise UsageError(f"{name} is in maintenance", remedy=f"mlops-infra hosts maintenance off {name}")
    wanted = set(names) or {host.name for host in cluster.all_hosts} - away.keys()
    return tuple(host for host in cluster.all_hosts if host.name in wanted)


def _check_answers(cluster: Cluster, hosts: Iterable[Host], seen: Observation) -> None:
    """Raises InfraError where a host did not respond, or apt could not read its repositories."""
    refuse_problems(seen.problems, "Nothing was installed")
    for host in hosts:
        answer = seen.of(host.name).value(updates_of(cluster, host).latest())
        if answer is None or answer.rc != 0:
            raise InfraError(
                "Nothing was installed: apt cannot read its package repositories",
                host=host.name,
                details=answer.stdout[-1000:] if answer else "no answer in time",
                remedy=f"mlops-infra hosts exec --limit {host.name} -- apt-get update",
            )


def _state(cluster: Cluster, host: Host, facts: Facts) -> BootState:
    return boot_state(facts, kernel_probe(cluster, host)) or BootState("")


def _marks(seen: Observation, name: str) -> frozenset[str]:
    """The annotations of a Node. Raises InfraError while it is being upgraded."""
    marks = frozenset(nodes_of(seen).get(name, {}).get("metadata", {}).get("annotations") or {})
    if UPGRADE in marks:
        raise InfraError(
            "Nothing was installed: its upgrade has begun and not ended", host=name, remedy="mlops-infra upgrade apply"
        )
    return marks


def _interruptions(cluster: Cluster, names: Set[str], boots: Mapping[str, BootState]) -> Iterable[str]:
    """What is away during a reboot of these hosts, if one is needed."""
    only = only_node(cluster)
    for host in (one for one in cluster.all_hosts if one.name in names):
        start = f"; its last start took {boots[host.name].start}" if boots[host.name].start else ""
        if cluster.hosts.lb == (host,):
            yield f"{host.name} is the only load balancer: API and ingress are down during its reboot{start}"
        elif cluster.hosts.masters == (host,):
            yield f"{host.name} is the only master: the API is down during its reboot{start}"
        elif host.name == only:
            yield f"{host.name} is the only node for ordinary pods: they are down during its reboot{start}"
