"""Reading what etcd's members report."""

from __future__ import annotations

from collections import Counter
from typing import Any

from mlops_infra.doctor.check import Skipped, kubectl
from mlops_infra.doctor.evidence.masters import master_lines
from mlops_infra.doctor.probes import parse_json
from mlops_infra.doctor.view import View
from mlops_infra.operations.evidence import ETCD_DATA

__all__ = [
    "TOO_FEW",
    "etcdctl",
    "in_pod_of",
    "is_of",
    "lost_data",
    "master_names",
    "members_of",
    "status_of",
    "statuses",
]

TOO_FEW = Skipped("fewer than two etcd members respond")


def etcdctl(host: str, words: str) -> str:
    """The command that runs etcdctl in the pod of a master's member."""
    return kubectl(host, f"{in_pod_of(host)} {words}")


def in_pod_of(host: str) -> str:
    """kubectl's arguments to run etcdctl in the pod of a master's member."""
    pki = "/etc/kubernetes/pki/etcd"
    return (
        f"-n kube-system exec etcd-{host} -- etcdctl --endpoints=https://127.0.0.1:2379 --cacert={pki}/ca.crt "
        f"--cert={pki}/healthcheck-client.crt --key={pki}/healthcheck-client.key"
    )


def status_of(view: View, host: str) -> dict[str, Any] | None:
    """The status a member reports; None if it does not respond, or with an error."""
    found = parse_json((master_lines(view, host) or {}).get("status", ()))
    return found if isinstance(found, dict) and "version" in found else None


def _members(view: View, host: str) -> list[dict[str, Any]] | None:
    """The member list as one master reports it; None without a majority, which must agree on it."""
    found = parse_json((master_lines(view, host) or {}).get("members", ()))
    members = found.get("members") if isinstance(found, dict) else None
    return members if isinstance(members, list) else None


def members_of(view: View) -> tuple[str, list[dict[str, Any]]] | None:
    """The member list that most masters report, and one of these masters; None if no master has one.

    A member that was restarted as its own cluster has a majority of one: the larger cluster counts.
    """
    reported = [(m, members) for m in master_names(view) if (members := _members(view, m)) is not None]
    alike = Counter(_ids(members) for _, members in reported)
    return max(reported, key=lambda one: (alike[_ids(one[1])], len(one[1])), default=None)


def _ids(members: list[dict[str, Any]]) -> frozenset[str]:
    return frozenset(str(m.get("ID")) for m in members)


def lost_data(view: View, host: str) -> bool:
    """Whether this master has lost its member's data."""
    answer = view.facts(host).value(ETCD_DATA)
    return bool(answer and answer.stdout.strip())


def master_names(view: View) -> list[str]:
    return [m.name for m in view.cluster.hosts.masters]


def is_of(member: dict[str, Any], address: str) -> bool:
    """Whether the member has this address."""
    urls = member.get("peerURLs", ())
    return any(url.rpartition(":")[0].endswith(f"/{address}") or f"[{address}]" in url for url in urls)


def statuses(view: View) -> dict[str, dict[str, Any]]:
    return {name: status for name in master_names(view) if (status := status_of(view, name)) is not None}
