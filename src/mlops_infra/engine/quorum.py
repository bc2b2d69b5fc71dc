"""Whether etcd keeps its quorum while a step interrupts one of its members."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from mlops_infra.core import Change, Command, CommandFact, Operation, Step, StepId, scaled
from mlops_infra.engine.connect import Master
from mlops_infra.engine.errors import QuorumAtRisk
from mlops_infra.engine.exchange import Exchanges
from mlops_infra.errors import InfraError

__all__ = ["Quorum", "check_quorum", "majority", "member_health"]

PATIENCE = 30
"""Seconds. A member that was interrupted a moment ago may still be starting."""


def member_health(master: Master) -> Command:
    """Status 0 when this master's API server is ready: `/readyz` includes a request to its own etcd member."""
    ask = f"kubectl --kubeconfig /etc/kubernetes/admin.conf --server {master.endpoint.server}"
    return Command(
        "member-health",
        f"ends=$(($(date +%s) + {scaled(PATIENCE)}))\n"
        f"until {ask} --request-timeout={scaled(5)}s get --raw=/readyz >/dev/null; do\n"
        '  [ "$(date +%s)" -lt "$ends" ] || exit 1\n  sleep 1\ndone\n',
        timeout=PATIENCE + 10,
    )


def majority(members: int) -> int:
    return members // 2 + 1


def check_quorum(members: frozenset[str], healthy: frozenset[str], disturbed: str) -> bool:
    """Whether a majority of `members` is left while `disturbed` is away. A single member has no majority to lose."""
    if len(members) <= 1:
        return True
    return len((healthy & members) - {disturbed}) >= majority(len(members))


@dataclass(frozen=True, slots=True)
class Quorum:
    """`phases`: the names of those that interrupt masters. `masters`: all masters of cluster.yaml, by name."""

    phases: frozenset[str]
    masters: Mapping[str, Master]

    def check_changes(
        self, steps: Sequence[Step], wanted: Mapping[StepId, Sequence[Change]], exchanges: Exchanges
    ) -> None:
        """Raises QuorumAtRisk before the first disruptive change on a master."""
        for step in steps:
            disruptive = next((c for c in wanted.get(step.id, ()) if c.disruptive), None)
            if disruptive is not None:
                self._check(step, disruptive.title, exchanges)

    def check_operation(self, step: Step, operation: Operation, exchanges: Exchanges) -> None:
        """Raises QuorumAtRisk."""
        if operation.disruptive:
            self._check(step, operation.title, exchanges)

    def _check(self, step: Step, title: str, exchanges: Exchanges) -> None:
        """Asks all other members. One that cannot be reached, or is not ready, counts as down."""
        if step.phase not in self.phases or step.host not in self.masters:
            return
        seen = exchanges.world.observation
        there = seen.etcd_members(self.masters)
        unknown = frozenset(m for m in self.masters if m not in seen.facts)
        members = there | unknown if there else frozenset()
        healthy = frozenset(m for m in there if m == step.host or self._is_healthy(m, exchanges))
        if not check_quorum(members, healthy, step.host):
            if healthy == {step.host} and not self._is_healthy(step.host, exchanges):
                return  # No API server is ready: the quorum is lost already, and this step may bring it back.
            raise QuorumAtRisk(
                f"{title}: etcd would lose its quorum",
                host=step.host,
                details=f"{len(healthy)} of {len(members)} members are healthy: {', '.join(sorted(healthy))}",
                cause="Another master is down, and this step interrupts one more.",
                remedy="Repair the other masters first (`mlops-infra doctor --only etcd,api`).",
            )

    def _is_healthy(self, master: str, exchanges: Exchanges) -> bool:
        health = member_health(self.masters[master])
        try:
            answer = exchanges.observe(master, frozenset({health})).value(health)
        except InfraError:
            return False
        return isinstance(answer, CommandFact) and answer.rc == 0
