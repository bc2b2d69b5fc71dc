"""`hosts patch`: the distribution's updates, on one host after the other, with a reboot where they ask for one."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field, replace

from mlops_infra.app.change import Person, apply_proposal
from mlops_infra.app.departure import nodes_of
from mlops_infra.app.maintenance import look_at_nodes, lost_majority, other_master
from mlops_infra.app.platform import Platform, Proposal, check_names, merged
from mlops_infra.app.preflight_report import refuse_problems
from mlops_infra.app.status import HAPROXY
from mlops_infra.core import API, Facts, Phase, UnitFact
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.hosts import Host
from mlops_infra.operations.patch import BootState, boot_state, leader_probe
from mlops_infra.operations.service import REBOOT, UPGRADE, ServingNode
from mlops_infra.phases.maintenance import maintained
from mlops_infra.phases.patch import kernel_probe, updates_of
from mlops_infra.phases.programs import comeback_phases, reboot_phases, update_phases
from mlops_infra.phases.ready import NODES
from mlops_infra.phases.serving import only_node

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
        probes = {
            h.name: frozenset({updates_of(cluster, h).latest(), kernel_probe(cluster, h), leader_probe()})
            for h in hosts
        }
        nodes = [ServingNode(host.name, "") for host in hosts]
        in_use = frozenset(probe for node in nodes for probe in node.balancer_probes)
        asked = merged(probes, {lb.name: in_use for lb in cluster.hosts.lb})
        with platform.engine_over(asked) as engine:
            states = engine.observe(asked)
        returning = tuple(
            node.name
            for node in nodes
            if REBOOT in _marks(seen, node.name) or any(node.has_left(states.of(lb.name)) for lb in cluster.hosts.lb)
        )
        _check_answers(cluster, hosts, states)
        hosts = _leader_last(cluster, hosts, states)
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
        """One host after the other. The first failure stops the rest."""
        done = Patched(())
        updated = {step.id.host for step in planned.proposal.plan.steps}
        # No second node leaves while one is still out of service.
        for host in sorted(planned.hosts, key=lambda host: host.name not in planned.returning):
            if host.name not in updated | planned.reboots.keys() | {*planned.returning}:
                continue
            try:
                done = _HostPatch(platform, person, host, self.reboots).run(
                    done, returns=host.name in planned.returning
                )
            except InfraError as error:
                return replace(done, failed=error)
            if done.runs and done.runs[-1].exit_code is not ExitCode.DONE:
                break
        return done


@dataclass(frozen=True, slots=True)
class _HostPatch:
    """The way of one host: updates, reboot, return."""

    platform: Platform
    person: Person
    host: Host
    reboots: bool

    def run(self, done: Patched, *, returns: bool) -> Patched:
        """`returns`: an interrupted run left the node out of service. Raises InfraError where it must not be rebooted,
        or is not back in time."""
        cluster, host = self.platform.cluster, self.host
        if host in cluster.hosts.lb:
            self._check_other_balancer()
        done = self._apply(done, update_phases(cluster, [host]))
        if done.runs[-1].exit_code is not ExitCode.DONE:
            return done
        state = self._boot_state()
        if state is None:
            raise InfraError("it no longer responds after its updates", host=host.name, remedy="mlops-infra doctor")
        if state.reasons and (state.risks or not self.reboots):
            done = replace(done, kept={**done.kept, host.name: state.risks or state.reasons})
        elif state.reasons:
            state, done = self._reboot(done, state)
            if state is None:
                return done
            returns = host in cluster.nodes and not self._is_alone
        if not returns:
            return done
        by = other_master(cluster, host, look_at_nodes(self.platform, f"whether {host.name} is back"))
        return self._apply(done, comeback_phases(cluster, host, by, state.boot))

    def _reboot(self, done: Patched, state: BootState) -> tuple[BootState | None, Patched]:
        """The state of its new boot; None if it was not rebooted, because a step before failed."""
        cluster, host = self.platform.cluster, self.host
        by = None
        if host in cluster.hosts.lb:
            self._check_other_balancer()
        elif not self._is_alone:
            seen = look_at_nodes(self.platform, f"what {host.name} serves")
            by = other_master(cluster, host, seen)
            if host in cluster.hosts.masters and (reason := lost_majority(cluster, host, seen)):
                raise InfraError(
                    f"it was not rebooted: {reason}", host=host.name, remedy="mlops-infra doctor --only etcd"
                )
        self.person.note(f"{host.name} is rebooted: {', '.join(state.reasons)}")
        started = time.monotonic()
        done = self._apply(done, reboot_phases(cluster, host, by, state.boot))
        if done.runs[-1].exit_code is not ExitCode.DONE:
            return None, done
        while (new := self._boot_state()) is None or new.boot in ("", state.boot) or not self._serves():
            if time.monotonic() - started > BOOTING:
                raise InfraError(
                    f"it is not back {BOOTING // 60} minutes after its reboot",
                    host=host.name,
                    cause="It does not boot, or its network has changed: its console tells.",
                    remedy="Start it, then run the same command again: it gives the node back.",
                )
            time.sleep(1)
        return new, replace(done, rebooted={**done.rebooted, host.name: time.monotonic() - started})

    @property
    def _is_alone(self) -> bool:
        """The only master: no other one could drain it."""
        return self.platform.cluster.hosts.masters == (self.host,)

    def _apply(self, done: Patched, phases: Iterable[Phase]) -> Patched:
        proposal = self.platform.plan_only(phases, ())
        run = apply_proposal(self.platform, self.person, proposal, exactly=False)
        proposal.engine.close()  # each host has several runs
        return replace(done, runs=(*done.runs, run))

    def _boot_state(self) -> BootState | None:
        probe = kernel_probe(self.platform.cluster, self.host)
        with self.platform.engine_over([self.host.name]) as engine:
            return boot_state(engine.observe({self.host.name: frozenset({probe})}).of(self.host.name), probe)

    def _serves(self) -> bool:
        """Whether what only this machine serves is back."""
        if self._is_alone:
            with self.platform.engine_over([self.host.name]) as engine:
                return engine.observe({API: frozenset({NODES})}).api.value(NODES) is not None
        return self.host not in self.platform.cluster.hosts.lb or self.host.name in self._balancers([self.host])

    def _check_other_balancer(self) -> None:
        others = [lb for lb in self.platform.cluster.hosts.lb if lb != self.host]
        if others and not self._balancers(others):
            raise InfraError(
                "it stays in service: no other load balancer works",
                host=self.host.name,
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
    """In the order in which they are patched: load balancers, masters, workers."""
    check_names(cluster, names)
    for name in names:
        if name in away:
            raise UsageError(f"{name} is in maintenance", remedy=f"mlops-infra hosts maintenance off {name}")
    wanted = set(names) or {host.name for host in cluster.all_hosts} - away.keys()
    return tuple(host for host in cluster.all_hosts if host.name in wanted)


def _leader_last(cluster: Cluster, hosts: Iterable[Host], seen: Observation) -> tuple[Host, ...]:
    """Of the masters. The leadership of etcd then moves only once: each move can fail a request (decision 0019)."""

    def place(host: Host) -> tuple[bool, bool]:
        leads = seen.of(host.name).value(leader_probe())
        return host in cluster.hosts.workers, leads is not None and leads.rc == 0

    return tuple(sorted(hosts, key=place))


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
            yield f"{host.name} is the only load balancer: API and ingress are away during its reboot{start}"
        elif cluster.hosts.masters == (host,):
            yield f"{host.name} is the only master: the API is away during its reboot{start}"
        elif host.name == only:
            yield f"{host.name} is the only node for ordinary pods: they are away during its reboot{start}"
