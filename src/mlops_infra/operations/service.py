"""How a node leaves service and returns: HAProxy sends it no new connections, and its pods move to other nodes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, NamedTuple

from mlops_infra.core import Absent, ApiObject, Command, Facts, Operation, OperationStatus, Probe, Stat
from mlops_infra.kube.node import DRAINED, MAINTENANCE, POLICY, REBOOT, REMOVAL, UPGRADE, Node
from mlops_infra.operations.scripted import done, operation, pending, unknown

__all__ = ["DRAIN", "RETURN", "SETTLING", "Deployment", "Drain", "Reason", "ServingNode"]

DRAIN, RETURN = "drain-", "return-"
"""Ids of the operations with which a node leaves and returns; its name follows."""
SETTLING = 240
"""Seconds in which an upgraded API server must be ready, and HAProxy use a node again."""

# The fourth line and on: backend, server, and administrative state. Source: HAProxy's management guide, "show servers
# state": 0x01 and 0x08 are maintenance and drain, set on this socket.
_SERVERS = Command(
    "haproxy-servers",
    """test -S /run/haproxy/admin.sock || exit 3
perl -MIO::Socket::UNIX -e '
  my $s = IO::Socket::UNIX->new(Peer => "/run/haproxy/admin.sock") or exit 4;
  print $s "show servers state\\n"; $s->flush; print while <$s>;' | awk 'NF > 6 && $1 != "#" { print $2, $4, $7 }'""",
)
_OUT = 0x01 | 0x08


class Reason(Enum):
    """Why a host leaves service. The value is the annotation that its Node has meanwhile."""

    UPGRADE = UPGRADE
    REBOOT = REBOOT
    MAINTENANCE = MAINTENANCE
    REMOVAL = REMOVAL
    POLICY = POLICY
    RESTART = ""
    """Only the API server of a master restarts: no pod moves, and the API is not asked."""


@dataclass(frozen=True, slots=True)
class Drain:
    """How the pods of a node are evicted."""

    seconds: int = 600
    """How long disruption budgets may delay them."""
    grace: int = 0
    """The longest grace period among them, which is waited for too."""
    is_only: bool = False
    """No other node can take them: they are deleted, whatever their disruption budgets say."""
    deletes_bare_pods: bool = False
    """Pods that no controller starts again are deleted; otherwise they stop the drain."""
    evicts_jobs: bool = False
    launchers: tuple[str, ...] = ()
    """The pods of Jobs that are evicted even without `evicts_jobs`, as NAMESPACE/NAME."""


class Deployment(NamedTuple):
    namespace: str
    name: str
    selector: str


@dataclass(frozen=True, slots=True)
class ServingNode:
    """The operations for one node. `server`: URL of the API server through which its pods are evicted."""

    name: str
    server: str
    reason: Reason
    backends: tuple[str, ...] = ()
    """Those of HAProxy in which it is a server."""
    moved: tuple[Deployment, ...] = ()
    """Their pods may all be on this node: new ones start elsewhere first."""
    version: str = ""
    """That of an upgrade, without a v."""
    how: Drain = field(default_factory=Drain)

    def leave_balancer(self) -> Operation:
        """Runs on a load balancer: no new connections to this node."""

        def status(facts: Facts) -> OperationStatus:
            if self.reason is not Reason.RESTART and (early := self._if_over(facts)):
                return early
            is_used = not all(_servers_out(facts, self.name).get(backend, True) for backend in self.backends)
            return pending("in use") if is_used else done()

        return self._balancer("leave", f"send no new connections to {self.name}", "drain", status)

    def rejoin_balancer(self) -> Operation:
        """Runs on a load balancer, and ends when its health checks of this node succeed."""

        def status(facts: Facts) -> OperationStatus:
            if self.reason is Reason.RESTART:  # a server that somebody else took out of use stays so
                return done() if facts.value(self._used) is None else pending("its API server has restarted")
            is_out = any(_servers_out(facts, self.name).get(backend) for backend in self.backends)
            return pending("not in use") if is_out and not self._seen(facts).maintenance else done()

        return self._balancer("rejoin", f"use {self.name} again", "ready", status)

    @property
    def balancer_probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_SERVERS, self._used})

    def has_left(self, balancer: Facts) -> bool:
        """Whether `leave_balancer` has taken it out of use there, and `rejoin_balancer` has not followed."""
        return balancer.value(self._used) is not None and any(_servers_out(balancer, self.name).values())

    def cordon(self) -> Operation:
        """Runs on a master: the first half of `drain`."""

        def status(facts: Facts) -> OperationStatus:
            node = self._seen(facts)
            is_cordoned = node.is_cordoned and self.reason.value in node.annotations
            return self._if_over(facts) or (done() if is_cordoned else pending("it takes new pods"))

        return operation(
            f"cordon-{self.name}", f"cordon {self.name}", frozenset({self._node}), status, "operations/cordon",
            deadline=120, node=self.name, server=self.server, version=self.version, mark=self.reason.value,
        )  # fmt: skip

    def drain(self) -> Operation:
        """Runs on a master: the node is cordoned, and its pods are evicted."""

        def status(facts: Facts) -> OperationStatus:
            node = self._seen(facts)
            is_drained = node.is_cordoned and {DRAINED, self.reason.value} <= node.annotations.keys()
            return self._if_over(facts) or (done() if is_drained else pending("it runs pods"))

        how = self.how
        return operation(
            f"{DRAIN}{self.name}", f"drain {self.name}", frozenset({self._node}), status, "operations/drain",
            deadline=how.seconds + how.grace + 400, node=self.name, server=self.server, patience=how.seconds,
            grace=how.grace + 30, moved=self.moved, is_only=how.is_only, deletes_bare_pods=how.deletes_bare_pods,
            evicts_jobs=how.evicts_jobs, version=self.version, mark=self.reason.value,
            is_removed=self.reason is Reason.REMOVAL, launchers=" ".join(how.launchers),
        )  # fmt: skip

    def give_back(self, api_server: str = "", ended_boot: str = "") -> Operation:
        """Runs on a master: pods may start on this node again, unless it was cordoned before or is in maintenance.

        Waits until its kubelet is Ready, and the API server at this URL if it has one. A status from the boot with the
        ID `ended_boot` does not count. Any later one does, because a machine may boot more than once.
        """

        def status(facts: Facts) -> OperationStatus:
            if facts.value(self._node) is None:
                return unknown("the API did not respond")
            return pending("out of service") if self.reason.value in self._seen(facts).annotations else done()

        return operation(
            f"{RETURN}{self.name}", f"let pods start on {self.name}", frozenset({self._node}), status,
            "operations/return", deadline=SETTLING + 180, node=self.name, server=self.server, mark=self.reason.value,
            api_server=api_server, ended_boot=ended_boot, patience=SETTLING,
        )  # fmt: skip

    # ------------------------------------------------------------------------------------------------------------

    @property
    def _used(self) -> Stat:
        """The file on a load balancer with the backends in which the node was in use before it left."""
        return Stat(f"/run/mlops-infra-{'restarts' if self.reason is Reason.RESTART else 'used'}-{self.name}")

    @property
    def _node(self) -> ApiObject:
        return ApiObject("v1", "Node", self.name)

    def _seen(self, facts: Facts) -> Node:
        return Node(facts.value(self._node) or {})

    def _if_over(self, facts: Facts) -> OperationStatus | None:
        """The status where the node need not leave any more, or where that is unknown."""
        if facts.value(self._node) is None:
            is_gone = isinstance(facts.answer(self._node), Absent) and self.reason is Reason.REMOVAL
            return done() if is_gone else unknown("the API did not respond, or has no such node")
        return done() if self.version and self._seen(facts).kubelet == self.version else None

    def _balancer(self, kind: str, title: str, state: str, status: Callable[[Facts], OperationStatus]) -> Operation:
        probes = self.balancer_probes | (frozenset() if self.reason is Reason.RESTART else {self._node})
        return operation(
            f"{kind}-{self.name}", title, probes, status, "operations/balancer", deadline=SETTLING + 30,
            node=self.name, state=state, backends=self.backends, used=self._used.path, patience=SETTLING,
        )  # fmt: skip


def _servers_out(facts: Facts, name: str) -> dict[str, bool]:
    """Whether HAProxy sends no new connections to this node, by backend; empty where HAProxy does not run."""
    answer = facts.value(_SERVERS)
    rows = [line.split() for line in answer.stdout.splitlines()] if answer is not None and answer.rc == 0 else []
    return {backend: bool(int(state) & _OUT) for backend, server, state in rows if server == name}
