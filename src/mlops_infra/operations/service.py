"""How a node leaves service and returns: HAProxy sends it no new connections, and its pods move to other nodes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from mlops_infra.core import Absent, ApiObject, Command, Facts, Operation, OperationStatus, Probe, Stat
from mlops_infra.operations.scripted import done, operation, pending, unknown

__all__ = [
    "CORDONED",
    "DRAIN",
    "DRAINED",
    "DRAIN_SECONDS",
    "MAINTENANCE",
    "REBOOT",
    "RETURN",
    "SETTLING",
    "UPGRADE",
    "RestartingServer",
    "ServingNode",
]

UPGRADE, DRAINED, CORDONED = "mlops-infra/upgrade", "mlops-infra/drained", "mlops-infra/cordoned"
"""Annotations of a Node while it is out of service. `upgrade`: the version. `cordoned`: by mlops-infra, not before."""
MAINTENANCE = "mlops-infra/maintenance"
"""Annotation of a Node that stays out of service until a person gives it back: when that began, in UTC."""
REBOOT = "mlops-infra/reboot"
"""Annotation of a Node that left service to be rebooted by `hosts patch`: since when."""
DRAIN, RETURN = "drain-", "return-"
"""Ids of the operations with which a node leaves and returns; its name follows."""
DRAIN_SECONDS = 600
"""How long disruption budgets may delay the pods of one node."""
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


@dataclass(frozen=True, slots=True)
class ServingNode:
    """A node that leaves service, to be upgraded to `version` (without a v), or for ever where that is empty.

    `server`: URL of the API server through which its pods are evicted. `backends`: of HAProxy, in which this node is a
    server. `moved`: Deployments whose pods may all be on this node, as `namespace name labels`: new ones start
    elsewhere first.
    """

    name: str
    server: str
    backends: tuple[str, ...] = ()
    moved: tuple[str, ...] = ()
    version: str = ""
    is_only: bool = False
    """No other node can take its pods: they are deleted, whatever their disruption budgets say."""
    deletes_bare_pods: bool = False
    """Pods that no controller starts again are deleted; otherwise they stop the drain."""
    mark: str = ""
    """MAINTENANCE or REBOOT, where it leaves for that. `return_well` gives it back then."""

    def leave_balancer(self) -> Operation:
        """Runs on a load balancer: no new connections to this node, unless what it leaves for is done."""

        def status(facts: Facts) -> OperationStatus:
            is_over = self._is_over(facts)
            if is_over is None:
                return unknown("the API did not respond")
            out = _servers_out(facts, self.name)
            if is_over or out is None or all(out.get(b, True) for b in self.backends):
                return done()
            return pending("in use")

        return _balancer("leave", self, frozenset({_SERVERS, self.node}), status)

    def rejoin_balancer(self) -> Operation:
        """Runs on a load balancer, and ends when its health checks of this node succeed.

        A node that leaves for ever returns only if its pods could not move.
        """

        def status(facts: Facts) -> OperationStatus:
            if not self.version and not self.mark and (self._is_over(facts) or self._is_drained(facts)):
                return done()
            if MAINTENANCE in self._annotations(facts):
                return done()
            out = _servers_out(facts, self.name)
            return pending("not in use") if out and any(out.get(b) for b in self.backends) else done()

        return _balancer("rejoin", self, frozenset({_SERVERS, self.node}), status)

    @property
    def balancer_probes(self) -> frozenset[Probe[Any]]:
        """For `has_left`."""
        return frozenset({_SERVERS, Stat(self.used)})

    def has_left(self, balancer: Facts) -> bool:
        """Whether `leave_balancer` has taken it out of use there, and `rejoin_balancer` has not followed."""
        return balancer.value(Stat(self.used)) is not None and any((_servers_out(balancer, self.name) or {}).values())

    def drain(self) -> Operation:
        """Runs on a master."""

        def status(facts: Facts) -> OperationStatus:
            is_over = self._is_over(facts)
            if is_over is None:
                return unknown("the API did not respond")
            return done() if is_over or self._is_drained(facts) else pending("it runs pods")

        return operation(
            f"{DRAIN}{self.name}", f"drain {self.name}", frozenset({self.node}), status, "operations/drain",
            deadline=DRAIN_SECONDS + 240, node=self.name, server=self.server, patience=DRAIN_SECONDS, moved=self.moved,
            is_only=self.is_only, deletes_bare_pods=self.deletes_bare_pods, version=self.version,
            mark=self.mark,
        )  # fmt: skip

    def give_back(self) -> Operation:
        """Runs on a master: pods may start on this node again, unless it was cordoned before or is in maintenance."""

        def status(facts: Facts) -> OperationStatus:
            if facts.value(self.node) is None:
                return unknown("the API did not respond")
            marks = self._annotations(facts)
            ours = {UPGRADE} if MAINTENANCE in marks else {UPGRADE, DRAINED, CORDONED}
            return pending("drained") if ours & marks else done()

        return self._return("operations/return", status, deadline=120)

    def return_well(self, api_server: str = "", boot: str = "") -> Operation:
        """Runs on a master, after what `mark` says: pods may start on this node again, once its kubelet is Ready, and
        the API server at this URL if it has one. `boot`: the ID of the boot in which the kubelet has to be Ready."""

        def status(facts: Facts) -> OperationStatus:
            if facts.value(self.node) is None:
                return unknown("the API did not respond")
            return pending("out of service") if self.mark in self._annotations(facts) else done()

        return self._return(
            "operations/return-well",
            status,
            deadline=SETTLING + 180,
            api_server=api_server,
            boot=boot,
            patience=SETTLING,
        )

    # ------------------------------------------------------------------------------------------------------------

    @property
    def used(self) -> str:
        """The file on a load balancer with the backends in which the node was in use before it left."""
        return f"/run/mlops-infra-used-{self.name}"

    @property
    def node(self) -> ApiObject:
        return ApiObject("v1", "Node", self.name)

    def _is_over(self, facts: Facts) -> bool | None:
        """Whether the new kubelet runs, or the node is no longer in the cluster; None where the API did not respond."""
        answer = facts.answer(self.node)
        if isinstance(answer, Mapping):
            return bool(self.version) and answer["status"]["nodeInfo"]["kubeletVersion"] == f"v{self.version}"
        return True if isinstance(answer, Absent) and not self.version else None

    def _is_drained(self, facts: Facts) -> bool:
        spec = (facts.value(self.node) or {}).get("spec", {})
        wanted = {DRAINED, self.mark} if self.mark else {DRAINED}
        return wanted <= self._annotations(facts) and bool(spec.get("unschedulable"))

    def _annotations(self, facts: Facts) -> frozenset[str]:
        return frozenset((facts.value(self.node) or {}).get("metadata", {}).get("annotations", {}))

    def _return(
        self, template: str, status: Callable[[Facts], OperationStatus], *, deadline: int, **values: Any
    ) -> Operation:
        return operation(
            f"{RETURN}{self.name}", f"let pods start on {self.name}", frozenset({self.node}), status, template,
            deadline=deadline, node=self.name, server=self.server, **values,
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class RestartingServer:
    """A master whose API server restarts in a moment: nothing else of it leaves. It is judged without the API."""

    name: str
    backends: tuple[str, ...] = ("api",)

    def leave(self) -> Operation:
        """Runs on a load balancer: no new connections to this API server."""

        def status(facts: Facts) -> OperationStatus:
            out = _servers_out(facts, self.name)
            return (
                done()
                if out is None or all(out.get(b, True) for b in self.backends)
                else pending("its API server restarts")
            )

        return _balancer("leave", self, frozenset({_SERVERS}), status)

    def rejoin(self) -> Operation:
        """Runs on a load balancer, and ends when its health checks of this API server succeed. A server that somebody
        else took out of use stays so."""
        left = Stat(self.used)

        def status(facts: Facts) -> OperationStatus:
            return done() if facts.value(left) is None else pending("its API server has restarted")

        return _balancer("rejoin", self, frozenset({left}), status)

    @property
    def used(self) -> str:
        """As for `ServingNode`. Where it is left, a run was interrupted."""
        return f"/run/mlops-infra-restarts-{self.name}"


def _servers_out(facts: Facts, name: str) -> dict[str, bool] | None:
    """Whether HAProxy sends no new connections to this node, by backend; None where HAProxy does not run."""
    answer = facts.value(_SERVERS)
    if answer is None or answer.rc != 0:
        return None
    rows = [line.split() for line in answer.stdout.splitlines()]
    return {backend: bool(int(state) & _OUT) for backend, server, state in rows if server == name}


def _balancer(
    kind: Literal["leave", "rejoin"],
    server: ServingNode | RestartingServer,
    probes: frozenset[Probe[Any]],
    status: Callable[[Facts], OperationStatus],
) -> Operation:
    """Changes whether HAProxy sends new connections to a node."""
    leaves = kind == "leave"
    title = f"send no new connections to {server.name}" if leaves else f"use {server.name} again"
    return operation(
        f"{kind}-{server.name}", title, probes, status, "operations/balancer", deadline=SETTLING + 30,
        node=server.name, state="drain" if leaves else "ready", backends=server.backends, used=server.used,
        patience=SETTLING,
    )  # fmt: skip
