"""The firewall: one nftables table on every host, whose rules remove themselves if they lock the workstation out.

There are two steps for each host. `firewall` loads the rules on trial: a timer on the host removes them after 30 s.
`firewall-kept` first opens a new connection to the host (`Step.needs_new_connection`). If that succeeds, the rules are
kept. Only kept rules are loaded at the next boot.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import (
    Change,
    Command,
    CommandFact,
    Facts,
    FailurePolicy,
    Handler,
    Kind,
    Phase,
    Probe,
    PutFile,
    Resource,
    Shell,
    Step,
    StepId,
)
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.firewall_rules import rules
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.render import render
from mlops_infra.resources import File, Missing, Packages, UnitState, daemon_reload, restart_unit
from mlops_infra.resources.text import digest

__all__ = ["KeptRules", "TrialRules", "firewall_kept_phase", "firewall_phase", "firewall_steps"]

NAME, KEPT_NAME = "firewall", "firewall-kept"
SECONDS = 30
"""How long new rules stay on trial."""
_MAX_OPERATORS = 16
"""How many addresses of operators are stored, the newest last."""
_UNIT = "mlops-infra-firewall.service"
_SCRIPT = "/usr/local/lib/mlops-infra/mlops-infra-firewall"
_RUN = "/run/mlops-infra/firewall"
_TRIAL = f"{_RUN}/rules.nft"
_KEPT = "/etc/mlops-infra/firewall.nft"
_OPERATORS = "/etc/mlops-infra/firewall-operators"
_PEERS = "/etc/mlops-infra/firewall-peers"
"""The nodes that the pod network knows. They include those that cluster.yaml does not name."""
_PEERS_UNIT = "mlops-infra-firewall-peers.service"
_STATE = Command("firewall", f"[ -x {_SCRIPT} ] || exit 3\nexec {_SCRIPT} state\n")


def firewall_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """Loads the rules before a host joins, so that it is never open. Removes them where the firewall is declined."""
    resources = {host.name: _resources(cluster, host) for host in cluster.all_hosts}
    return phase_on_hosts(NAME, "Firewall", resources, needs="hosts", tolerated_share=0.5)


def firewall_kept_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """Proves with a new connection that the rules let the workstation in. Otherwise the host removes them itself."""
    hosts = cluster.all_hosts if cluster.security.has_firewall else ()
    steps = tuple(
        Step(
            KEPT_NAME,
            host.name,
            (KeptRules(rules(cluster, host)),),
            needs=frozenset({StepId(NAME, host.name)}),
            needs_new_connection=True,
        )
        for host in hosts
    )
    return Phase(KEPT_NAME, "Firewall kept", steps, FailurePolicy(1.0))


def firewall_steps(cluster: Cluster, hosts: Iterable[str]) -> frozenset[StepId]:
    """Returns the steps after which these hosts admit all hosts of cluster.yaml."""
    if not cluster.security.has_firewall:
        return frozenset()
    return frozenset(StepId(KEPT_NAME, name) for name in hosts)


@dataclass(frozen=True, slots=True)
class TrialRules:
    """These rules are loaded, kept or on trial."""

    text: str = field(repr=False)

    id = "firewall:rules"
    title = "firewall rules"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_STATE})

    def diff(self, facts: Facts) -> Change | None:
        state = _state(facts)
        wanted = digest(self.text.encode())
        if (
            state.get("loaded") == "yes"
            and wanted in (state.get("kept"), state.get("trial"))
            and not state.get("outside")
        ):
            return None
        put = PutFile(_TRIAL, self.text.encode(), 0o600, check="nft -c -f {}")
        run = Shell(f"load the rules on trial for {SECONDS} s", f"{_SCRIPT} try\n", 30)
        return Change(
            self.id, self.title, Kind.UPDATE if state.get("kept") else Kind.CREATE, _reason(state, wanted), (put, run)
        )


@dataclass(frozen=True, slots=True)
class KeptRules:
    """The rules on trial are kept after a new connection to the host."""

    text: str = field(repr=False)

    id = "firewall:kept"
    title = "firewall rules kept"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_STATE})

    def diff(self, facts: Facts) -> Change | None:
        state = _state(facts)
        loaded = state.get("loaded") == "yes" and not state.get("outside")
        if loaded and state.get("kept") == digest(self.text.encode()) and not state.get("trial"):
            return None
        keep = Shell("keep the rules: a new connection succeeded", f"{_SCRIPT} keep\n", 30)
        return Change(self.id, self.title, Kind.RUN, "after a new connection to the host", (keep,))


def _resources(cluster: Cluster, host: Host) -> tuple[Resource, ...]:
    if not cluster.security.has_firewall:
        return _absent()
    is_strict = cluster.security.has_strict_firewall
    script = render(
        "firewall/firewall.sh.j2",
        run=_RUN,
        trial=_TRIAL,
        kept=_KEPT,
        people=_OPERATORS,
        peers=_PEERS,
        seconds=SECONDS,
        most_people=_MAX_OPERATORS,
        learns_operators=is_strict,
        pod_cidr=cluster.network.pod_cidr,
        service_cidr=cluster.network.service_cidr,
    )
    restart = restart_unit(_PEERS_UNIT)
    resources: list[Resource] = [
        Packages("firewall", {"nftables": None}),
        File(_SCRIPT, script, mode=0o755, notifies=(restart,)),
        _unit_file(_UNIT, "firewall"),
        _unit_file("nftables.service.d/mlops-infra.conf", "after-nftables"),
        UnitState(_UNIT, enabled=True),
        _unit_file(_PEERS_UNIT, "peers", restart),
        UnitState(_PEERS_UNIT, enabled=True, active=True),
    ]
    if not is_strict:
        resources.append(Missing(_OPERATORS))
    return (*resources, TrialRules(rules(cluster, host)))


def _unit_file(name: str, template: str, *handlers: Handler) -> File:
    text = render(f"firewall/{template}.service.j2", script=_SCRIPT)
    return File(f"/etc/systemd/system/{name}", text, notifies=(daemon_reload(), *handlers))


def _absent() -> tuple[Resource, ...]:
    """Removes the table and the files that would load it again."""
    gone = Handler(
        "stop:mlops-infra-firewall",
        "nft list table inet mlops_infra >/dev/null 2>&1 || exit 0\nnft delete table inet mlops_infra\n",
        order=5,
        title="delete the firewall table",
    )
    return (
        Missing(f"/etc/systemd/system/{_UNIT}", notifies=(gone, daemon_reload())),
        Missing(_KEPT, notifies=(gone,)),
        Missing(_OPERATORS),
        Missing(_PEERS),
        Missing(_SCRIPT),
    )


def _state(facts: Facts) -> dict[str, str]:
    fact = facts.answer(_STATE)
    if not isinstance(fact, CommandFact) or fact.rc != 0:
        return {}
    return {key: value for key, _, value in (line.partition(" ") for line in fact.stdout.splitlines())}


def _reason(state: dict[str, str], wanted: str) -> str:
    if not state.get("kept"):
        return "not installed"
    if state["kept"] != wanted:
        return "the rules differ"
    if state.get("loaded") != "yes":
        return "the table in the kernel was changed or deleted"
    return f"{state['outside']}, your address, is not allowed" if state.get("outside") else "not kept yet"
