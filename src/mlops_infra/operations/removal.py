"""Operations that remove a node from the cluster, and clear its host or any other."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.core import Absent, ApiObject, Command, Facts, Operation, OperationStatus, https_url
from mlops_infra.operations.evidence import evidence, evidence_probes
from mlops_infra.operations.scripted import done, operation, pending, unknown
from mlops_infra.render import render

__all__ = ["MEMBERS", "EtcdMember", "NodeRemoval", "leftovers", "members_of", "peer_url", "reset_host"]

MEMBERS = Command("etcd-members", render("operations/members.sh.j2"), timeout=15)
"""Runs on a master. Status 0 if its own etcd member responds and has a majority."""
_PATIENCE = 60


@dataclass(frozen=True, slots=True)
class EtcdMember:
    """`name`: that of its master; empty if it never started. `peer`: its URL for other members."""

    name: str
    peer: str
    is_learner: bool


def members_of(facts: Facts) -> tuple[EtcdMember, ...] | None:
    """The members according to one master; None if its own does not respond."""
    answer = facts.value(MEMBERS)
    if answer is None or answer.rc != 0:
        return None
    rows = [line.split(", ") for line in answer.stdout.splitlines()]
    return tuple(EtcdMember(row[2], row[3], row[5] == "true") for row in rows if len(row) == 6)


@dataclass(frozen=True, slots=True)
class NodeRemoval:
    """A node that leaves the cluster. `server`: URL of the API server of the master that removes it."""

    name: str
    server: str
    peer: str = ""
    """URL of its etcd member for others; empty for a worker."""
    successors: tuple[str, ...] = ()
    """Masters that may lead etcd instead. Empty if the node does not respond, so that it leads nothing."""

    def forget(self) -> Operation:
        """Removes the etcd member, which would still count for the majority, and the Node. Runs on another master."""
        node = ApiObject("v1", "Node", self.name)

        def status(facts: Facts) -> OperationStatus:
            members = members_of(facts) if self.peer else ()
            if members is None or not isinstance(facts.answer(node), dict | Absent):
                return unknown("etcd or the API did not respond")
            parts = ["etcd has its member"] if any(self.is_own(one) for one in members) else []
            parts += ["the cluster has its Node"] if facts.value(node) is not None else []
            return pending(" and ".join(parts)) if parts else done()

        return operation(
            f"forget-{self.name}", f"remove {self.name} from the cluster",
            frozenset({node, MEMBERS} if self.peer else {node}), status, "operations/forget-node",
            deadline=4 * _PATIENCE, node=self.name, server=self.server, peer=self.peer, patience=_PATIENCE,
            responds=bool(self.successors), successors=self.successors,
        )  # fmt: skip

    def reset(self) -> Operation:
        """Runs on the host of the node: nothing of the cluster is left on it."""
        probes = evidence_probes(self.name, "kubeadm-join")

        def status(facts: Facts) -> OperationStatus:
            seen = evidence(facts, self.name, "kubeadm-join")
            if not seen.known:
                return unknown("the host was not queried")
            return done() if seen.nothing and not seen.interrupted else pending("it has files of a node")

        return operation(
            f"reset-{self.name}", f"kubeadm reset on {self.name}", probes, status, "operations/reset-node",
            deadline=600,
        )  # fmt: skip

    def is_own(self, member: EtcdMember) -> bool:
        return member.name == self.name or member.peer == self.peer


def peer_url(address: str) -> str:
    return https_url(address, 2380)


def leftovers(volumes: str) -> Command:
    """Lists what Kubernetes and mlops-infra have on a host, one path a line. `volumes`: the directory of local-path."""
    return Command("leftovers", render("operations/leftovers.sh.j2", volumes=volumes) + "leftovers\n", timeout=15)


def reset_host(name: str, volumes: str) -> Operation:
    """Runs on any host of the platform, whatever it has: nothing of it is left. `volumes`: as for `leftovers`."""
    look = leftovers(volumes)

    def status(facts: Facts) -> OperationStatus:
        answer = facts.value(look)
        if answer is None or answer.rc != 0:
            return unknown("the host was not queried")
        left = answer.stdout.splitlines()
        return pending(f"it has {', '.join(left[:5])}{' …' if len(left) > 5 else ''}") if left else done()

    return operation(
        f"reset-{name}", f"uninstall from {name}", frozenset({look}), status, "operations/reset-host",
        deadline=900, volumes=volumes,
    )  # fmt: skip
