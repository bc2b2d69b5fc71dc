"""etcd's members and their majority."""

from __future__ import annotations

import re
from typing import Any

from mlops_infra.core import Probe, https_url
from mlops_infra.doctor.check import (
    OK,
    Check,
    Finding,
    Severity,
    Skipped,
    Verdict,
    list_containers,
    on_host,
    restart_container,
)
from mlops_infra.doctor.evidence.etcd import (
    TOO_FEW,
    etcdctl,
    in_pod_of,
    is_of,
    lost_data,
    master_names,
    members_of,
    status_of,
    statuses,
)
from mlops_infra.doctor.evidence.masters import MASTER, master_lines
from mlops_infra.doctor.probes import ScriptOutput, control_plane_of_masters
from mlops_infra.doctor.view import View
from mlops_infra.engine.quorum import majority
from mlops_infra.kube.probes import nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.evidence import DATA_GONE, ETCD_DATA

_LAG = 10_000
"""Raft entries. The members report within a few seconds of each other; a busy cluster writes hundreds per second."""

_PEER_PORT = 2380


@Check.named(
    "etcd.member",
    Severity.ERROR,
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=(
        "host.disk",
        "host.inodes",
        "cri.up",
        "cri.config",
        "kubelet.up",
        "etcd.data",
        "etcd.removed",
        "cp.manifest",
        "cert.expiry",
    ),
)
def _member(view: View, host: str) -> Verdict:
    """Does each master's etcd member run and respond? Queried on the master itself over the member's JSON gateway, so
    that it also works while the API is down."""
    lines = master_lines(view, host)
    if lines is None:
        return Skipped("the master's script did not respond")
    if "etcd" in lines:
        return Finding(
            "its etcd member is not running",
            "\n".join(lines.get("etcd-log", ())),
            "its container crashes repeatedly, or the kubelet does not start it",
            on_host(host, "systemctl restart containerd kubelet"),
        )
    if status_of(view, host) is not None:
        return OK
    return Finding(
        "its etcd member does not respond",
        _without_numbers(" ".join(lines.get("status", ())).strip())[:400] or "status: no response within 5 s",
        "it has just started, cannot write fast enough, or its certificates are wrong",
        on_host(host, restart_container("etcd")),
    )


def _data_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({ETCD_DATA} if host in cluster.hosts.masters else ())


def _without_numbers(text: str) -> str:
    """OpenSSL's errors without error numbers and source locations."""
    return re.sub(r"\b[0-9A-F]{8,}:error:[0-9A-F]+:([^:]*):[^:]*:([^:]*):[^:]*:\d+:", r"\1: \2: ", text)


@Check.named(
    "etcd.quorum",
    Severity.CRITICAL,
    scope="cluster",
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=("etcd.removed", "etcd.member", "cri.up", "kubelet.up", "cp.manifest", "host.disk", "net.ways"),
)
def _quorum(view: View, _: str) -> Verdict:
    """Does etcd have a majority, and could it lose a member? Of three members, two must work. Without a majority the
    cluster cannot be changed; with one member lost, the next failure stops the API."""
    reached = [m for m in master_names(view) if master_lines(view, m) is not None]
    if not reached:
        return Skipped("no master responded")
    alive = [m for m in reached if status_of(view, m) is not None]
    agreed = members_of(view)
    if agreed is None:
        if not alive and len(reached) == 1 and len(master_names(view)) > 1:
            return Skipped("only one master responded, and its member is not running")
        return Finding(
            "etcd has no majority: the cluster cannot be changed",
            f"members that respond: {', '.join(alive) or 'none'} of {', '.join(master_names(view))}",
            "too many members are down at once",
            _first_aid(view),
        )
    voters = [m for m in agreed[1] if not m.get("isLearner")]
    masters = view.cluster.hosts.masters
    members = {m.name for m in masters if any(is_of(one, m.node_address) for one in agreed[1])}
    # A learner has no vote yet; etcd.members reports it.
    lost = [m.name for m in masters if m.name not in members or m.name not in alive]
    left, wanted = len(voters) - len(members.intersection(lost)), max(len(voters), len(masters))
    if wanted > 2 and lost and left <= majority(len(voters)):
        return Finding(
            f"etcd cannot lose another member: {left} of {wanted} left",
            f"missing: {', '.join(lost)}",
            "a member is down or was not replaced",
            _first_aid(view),
            hosts=tuple(lost),
            severity=Severity.ERROR,
        )
    return OK


def _first_aid(view: View) -> str:
    down = [m for m in master_names(view) if view.responded(m) and status_of(view, m) is None]
    return on_host(down[0], "systemctl start containerd kubelet") if down else "mlops-infra hosts ping"


@Check.named(
    "etcd.members",
    Severity.ERROR,
    scope="cluster",
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=("etcd.member",),
)
def _membership(view: View, _: str) -> Verdict:
    """Are etcd's members exactly the masters? Learners that were never promoted, members that never started and members
    of removed masters all prevent the next join. etcd.removed reports a master that is not a member."""
    agreed = members_of(view)
    if agreed is None:
        return Skipped("there is no member list")
    host, members = agreed
    found: list[Finding] = []
    addresses = {m.node_address: m.name for m in view.cluster.hosts.masters}
    for member in members:
        owner = next((n for a, n in addresses.items() if is_of(member, a)), "")
        name = member.get("name") or "(never started)"
        if owner and member.get("name") and not member.get("isLearner"):
            continue
        what = "is a learner" if member.get("isLearner") else "was never started" if owner else "is not a master"
        found.append(
            Finding(
                f"the etcd member {name} {what}",
                ", ".join(member.get("peerURLs", ())),
                "a master was removed, or a join was interrupted; a member that does not respond still counts for the "
                "majority",
                etcdctl(host, f"member remove {int(member.get('ID', 0)):x}"),
                hosts=(owner,) if owner else (),
            )
        )
    return tuple(found) if found else OK


@Check.named(
    "etcd.version",
    Severity.WARNING,
    scope="cluster",
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=("etcd.member",),
)
def _versions(view: View, _: str) -> Verdict:
    """Do etcd's members have the same version? Members of different versions work together only during an upgrade."""
    versions = {name: str(status["version"]) for name, status in statuses(view).items()}
    if len(set(versions.values())) < 2:
        return OK if versions else TOO_FEW
    newest = max(versions.values(), key=lambda text: [int(p) for p in text.split(".") if p.isdigit()])
    old = tuple(name for name, version in versions.items() if version != newest)
    is_begun = any(node.upgrade for node in nodes_in(view.observation.api).values())
    return Finding(
        "etcd's members have different versions",
        "\n".join(f"{name}: {version}" for name, version in versions.items()),
        "an upgrade was interrupted",
        # Where none is unfinished, `upgrade apply` would begin the next one.
        "mlops-infra upgrade apply" if is_begun else "mlops-infra upgrade status",
        hosts=old,
    )


@Check.named(
    "etcd.leader",
    Severity.ERROR,
    scope="cluster",
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=("etcd.member", "etcd.quorum", "etcd.members", "net.ways"),
)
def _leader(view: View, _: str) -> Verdict:
    """Do etcd's members agree on their leader? Each member reports its leader. Two different leaders for more than a
    moment mean two separate clusters."""
    leaders = {
        name: str(status.get("leader", "0"))
        for name, status in statuses(view).items()
        if status.get("leader", "0") != "0"
    }
    if len(set(leaders.values())) < 2:
        return OK if leaders else TOO_FEW
    return Finding(
        "etcd's members do not agree on their leader",
        "\n".join(f"{name}: {leader}" for name, leader in leaders.items()),
        "one is cut off from the others, or belongs to another cluster; during an election this is normal for a moment",
        etcdctl(next(iter(leaders)), "endpoint status --cluster -w table"),
    )


@Check.named(
    "etcd.lag",
    Severity.WARNING,
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=("etcd.member", "etcd.members", "host.disk", "net.ways"),
)
def _lag(view: View, host: str) -> Verdict:
    """Does each etcd member keep up? Compares the entries that the members have applied. A member that is 10,000
    entries behind returns old data, and cannot replace another one that fails."""
    indexes = {name: int(s.get("raftAppliedIndex", 0)) for name, s in statuses(view).items()}
    if host not in indexes or len(indexes) < 2:
        return TOO_FEW if len(view.cluster.hosts.masters) > 1 else OK
    behind = max(indexes.values()) - indexes[host]
    if behind <= _LAG:
        return OK
    return Finding(
        f"its etcd member is {behind} entries behind",
        "\n".join(f"{name}: {index} applied" for name, index in indexes.items()),
        "its disk or network is slow, or it is catching up after a restart",
        on_host(host, "journalctl -q -k -p warning -n 20"),
    )


@Check.named(
    "etcd.removed",
    Severity.ERROR,
    roles=frozenset({"master"}),
    needs=control_plane_of_masters,
    depends_on=("etcd.data",),
)
def _removed(view: View, host: str) -> Verdict:
    """Is each master still a member of etcd? Compares the member list that the majority agreed on with cluster.yaml. A
    removed member exits as soon as it starts. The remedy moves its data aside in /var/lib/etcd and adds it as a
    learner."""
    agreed = members_of(view)
    if agreed is None:
        return Skipped("there is no member list")
    other, members = agreed
    own = view.cluster.host_named(host)
    if any(is_of(member, own.node_address) for member in members):
        return OK
    if not _has_joined(master_lines(view, host) or {}):
        return Skipped("it has not joined yet, or cp.manifest reports what is missing")
    runs = status_of(view, host) is not None
    return Finding(
        f"it was removed from etcd{', and runs a separate etcd cluster' if runs else ''}",
        f"members according to {other}: " + ", ".join(str(m.get("name") or m.get("peerURLs")) for m in members),
        "someone ran `member remove`, or it lost its data and started with an empty database; a removed member cannot "
        "return with its old data, it must join as a new one",
        _rejoin(host, https_url(own.node_address, _PEER_PORT), other),
    )


def _has_joined(lines: ScriptOutput) -> bool:
    """Whether it has, or had, etcd's manifest, which a join writes after adding the member."""
    return "etcd" not in lines.get("missing", ()) or any(
        line.startswith("etcd\t") for line in lines.get("elsewhere", ())
    )


def _rejoin(host: str, url: str, other: str) -> str:
    """Moves the member's data aside and adds it as a learner, which gets a vote once it has caught up.

    The manifest waits outside the kubelet's directory: with its old settings and no data, etcd would start a new
    cluster. The kubelet is restarted so that the API server starts without waiting for the end of its back-off.
    """
    return on_host(
        host,
        "set -e; m=/etc/kubernetes/manifests; "
        f'e="kubectl --kubeconfig /etc/kubernetes/admin.conf {in_pod_of(other)}"; '
        "[ ! -e $m/etcd.yaml ] || mv $m/etcd.yaml /root/; "
        f'while :; do c=$({list_containers("etcd")}); [ -n "$c" ] || break; sleep 1; done; '
        "[ ! -e /var/lib/etcd/member ] || mv /var/lib/etcd/member /var/lib/etcd/removed-$(date +%s); "
        f'all=$($e member add {host} --learner --peer-urls={url} | grep ^ETCD_INITIAL_CLUSTER= | cut -d\\" -f2); '
        '[ -n "$all" ]; sed -e /--initial-cluster/d -e "s#- --data-dir=.*#&\\n    - --initial-cluster=$all\\n    '
        '- --initial-cluster-state=existing#" /root/etcd.yaml >$m/.etcd.yaml; mv $m/.etcd.yaml $m/etcd.yaml; '
        "rm /root/etcd.yaml; systemctl restart kubelet; "
        f"id=$($e member list | grep {url} | cut -d, -f1); n=0; "
        "until $e member promote $id 2>/dev/null; do n=$((n+1)); [ $n -lt 60 ]; sleep 2; done",
    )


@Check.named("etcd.data", Severity.ERROR, roles=MASTER, needs=_data_needs)
def _data(view: View, host: str) -> Verdict:
    """Does each master still have its etcd data? The database in /var/lib/etcd is missing, or is the empty one that
    etcd makes in its place. A member cannot return without its data: the master must join again. If most masters have
    lost theirs, only a backup brings the cluster back."""
    answer = view.facts(host).value(ETCD_DATA)
    if answer is None:
        return Skipped("the master's script did not respond")
    if not lost_data(view, host):
        return OK
    masters = master_names(view)
    # Members that are only down may return with their data: a restore would lose what was written since the backup.
    left = [name for name in masters if not lost_data(view, name)]
    is_lost = len(left) < majority(len(masters))
    return Finding(
        DATA_GONE,
        answer.stdout.strip(),
        "/var/lib/etcd was emptied, or its disk was exchanged; if the disk is only not mounted, mount it and reboot",
        # On the first master etcd begins a new, empty cluster, which the restore would take for one that works.
        "mlops-infra backup restore --roll-back" if is_lost else f"mlops-infra masters replace {host} --allow-reset",
        severity=Severity.CRITICAL if is_lost else None,
        is_root_cause=True,
    )
