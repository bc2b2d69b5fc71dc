"""The firewall: one nftables table on every host, whose rules remove themselves if they lock the workstation out.

There are two steps for each host. `firewall` loads the rules on trial: a timer on the host removes them after 30 s.
`firewall-kept` first opens a new connection to the host (`Step.needs_new_connection`). If that succeeds, the rules are
kept. Only kept rules are loaded at the next boot.
"""

from __future__ import annotations

import hashlib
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
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.joins import join_of
from mlops_infra.phases.preflight.ports import guarded_ports
from mlops_infra.render import render
from mlops_infra.resources import File, Missing, Packages, UnitState, daemon_reload

__all__ = ["KeptRules", "TrialRules", "firewall_kept_phase", "firewall_phase", "rules"]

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
_STATE = Command("firewall", f"[ -x {_SCRIPT} ] || exit 3\nexec {_SCRIPT} state\n")


def firewall_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """The last phase of every host, so that all that the rules could block has worked before. Removed when disabled."""
    steps = tuple(
        Step(
            NAME,
            host.name,
            _resources(cluster, host) if cluster.security.firewall else _absent(),
            needs=frozenset({StepId("hosts", host.name)}),
            after=_joined(cluster, host) if cluster.security.firewall else frozenset(),
        )
        for host in cluster.all_hosts
    )
    return Phase(NAME, "Firewall", steps, FailurePolicy(0.0))


def firewall_kept_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """Proves with a new connection that the rules let the workstation in. Otherwise the host removes them itself."""
    hosts = cluster.all_hosts if cluster.security.firewall else ()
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
    return Phase(KEPT_NAME, "Firewall kept", steps)


def rules(cluster: Cluster, host: Host) -> str:
    """The nftables table of one host. The host itself adds addresses to the sets `operators4` and `operators6`."""
    guards = tuple(guarded_ports(cluster, cluster.role(host.name)))
    return render(
        "firewall/rules.nft.j2",
        sets=[(f"{name}{family}", found) for name, all in _sets(cluster) for family, found in _families(all)],
        guards=guards,
        chains=list(dict.fromkeys(guard.peers for guard in guards)),
        pod_cidr=cluster.network.pod_cidr,
        has_flannel=cluster.network.is_ours,
    )


@dataclass(frozen=True, slots=True)
class TrialRules:
    """These rules are loaded, kept or on trial."""

    text: str = field(repr=False)

    @property
    def id(self) -> str:
        return "firewall:rules"

    @property
    def title(self) -> str:
        return "firewall rules"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_STATE})

    def diff(self, facts: Facts) -> Change | None:
        state = _state(facts)
        wanted = _digest(self.text)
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

    @property
    def id(self) -> str:
        return "firewall:kept"

    @property
    def title(self) -> str:
        return "firewall rules kept"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_STATE})

    def diff(self, facts: Facts) -> Change | None:
        state = _state(facts)
        loaded = state.get("loaded") == "yes" and not state.get("outside")
        if loaded and state.get("kept") == _digest(self.text) and not state.get("trial"):
            return None
        keep = Shell("keep the rules: a new connection succeeded", f"{_SCRIPT} keep\n", 30)
        return Change(self.id, self.title, Kind.RUN, "after a new connection to the host", (keep,))


def _resources(cluster: Cluster, host: Host) -> tuple[Resource, ...]:
    script = render(
        "firewall/firewall.sh.j2",
        run=_RUN, trial=_TRIAL, kept=_KEPT, people=_OPERATORS, seconds=SECONDS, most_people=_MAX_OPERATORS,
    )  # fmt: skip
    unit = render("firewall/firewall.service.j2", script=_SCRIPT)
    return (
        Packages("firewall", {"nftables": None}),
        File(_SCRIPT, script, mode=0o755),
        File(f"/etc/systemd/system/{_UNIT}", unit, notifies=(daemon_reload(),)),
        UnitState(_UNIT, enabled=True),
        TrialRules(rules(cluster, host)),
    )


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
        Missing(_SCRIPT),
    )


def _joined(cluster: Cluster, host: Host) -> frozenset[StepId]:
    """The step that makes the host part of the platform. The rules come after it, so that they cannot disturb it."""
    return frozenset({StepId("lb", host.name) if host in cluster.hosts.lb else join_of(cluster, host)})


def _sets(cluster: Cluster) -> Iterable[tuple[str, list[str]]]:
    masters, nodes = _addresses(cluster.hosts.masters), _addresses(cluster.nodes)
    hosts = _addresses(cluster.all_hosts)
    # A virtual address or an external load balancer also connects to the nodes.
    others = (cluster.lb.vip.address if cluster.lb.vip else "", cluster.lb.external or "")
    hosts += [address for address in others if is_address(address)]
    yield from (("masters", masters), ("nodes", nodes), ("hosts", list(dict.fromkeys(hosts))))
    yield "operators", list(cluster.security.allow_from)


def _addresses(hosts: Iterable[Host]) -> list[str]:
    """Both addresses of hosts that have two: routing decides which one a packet has."""
    return list(dict.fromkeys(a for host in hosts for a in (host.node_address, host.address) if is_address(a)))


def _families(addresses: list[str]) -> Iterable[tuple[str, list[str]]]:
    yield "4", [a for a in addresses if ":" not in a]
    yield "6", [a for a in addresses if ":" in a]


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


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
