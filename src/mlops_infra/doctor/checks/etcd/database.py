"""etcd's database: alarms, size, speed and consistency."""

from __future__ import annotations

from typing import Any

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict, kubectl
from mlops_infra.doctor.evidence.etcd import etcdctl, master_names, status_of, statuses
from mlops_infra.doctor.evidence.masters import MASTER
from mlops_infra.doctor.evidence.nodes import node_lines
from mlops_infra.doctor.probes import control_plane_of_masters, kubelet_of_masters
from mlops_infra.doctor.view import View

_QUOTA = 2 * 1024**3
"""etcd's default quota-backend-bytes."""

_SLOW = 0.128
"""Seconds; the upper bound of a bucket in etcd's histogram. etcd recommends 10 ms for 99 of 100 writes, which many
virtual disks miss without harm; above this value heartbeats are late and leaders change."""

_ENOUGH = 1000
"""Writes. With fewer, a percentile says nothing."""

_SLACK = 1000
"""Entries that can be applied between the two readings of which one status consists."""

_WASTE_FROM = 512 * 1024**2


@Check.named(
    "etcd.alarm",
    Severity.CRITICAL,
    scope="cluster",
    roles=MASTER,
    needs=control_plane_of_masters,
    depends_on=("host.disk",),
)
def _alarms(view: View, _: str) -> Verdict:
    """Has etcd raised an alarm? NOSPACE: the database reached its quota and accepts no writes until it is compacted and
    the alarm disarmed. CORRUPT: a member's data differs from the others'."""
    errors = {name: status.get("errors") for name, status in statuses(view).items()}
    if not errors:
        return Skipped("no member responded")
    # A member without a leader reports that here too; etcd.quorum covers it.
    alarms = {m: [str(e) for e in texts or () if "alarm:" in str(e)] for m, texts in errors.items()}
    raised = {m: ", ".join(texts) for m, texts in alarms.items() if texts}
    if not raised:
        return OK
    host, words = next(iter(raised.items()))
    space = "NOSPACE" in " ".join(raised.values())
    return Finding(
        "etcd has raised an alarm" + (": its database is full, and it accepts no writes" if space else ""),
        "\n".join(f"{m}: {w}" for m, w in raised.items()) or words,
        "the database reached its quota; old revisions must be removed" if space else "a member's data may be corrupt",
        f"{etcdctl(host, 'defrag --cluster')} && {etcdctl(host, 'alarm disarm')}"
        if space
        else etcdctl(host, "alarm list"),
    )


@Check.named("etcd.size", Severity.WARNING, roles=MASTER, needs=control_plane_of_masters, depends_on=("etcd.member",))
def _size(view: View, host: str) -> Verdict:
    """Is there room in etcd's database? Compares each member's database with its quota (2 GiB unless cluster.yaml sets
    another)."""
    status = status_of(view, host)
    if status is None:
        return Skipped("the member did not respond")
    quota = int(view.cluster.kubeadm.etcd_args.get("quota-backend-bytes", _QUOTA))
    size = int(status.get("dbSize", 0))
    if size < 0.8 * quota:
        return OK
    return Finding(
        f"its etcd database has reached {size / quota:.0%} of its quota",
        f"{size / 1024**2:.0f} MiB of {quota / 1024**2:.0f}",
        "something writes many or large objects, or the space of old revisions was never released",
        etcdctl(host, "defrag"),
    )


def _buckets(view: View, host: str) -> list[tuple[float, float]]:
    """Upper bound in seconds → number of writes since the member started that were at most that slow."""
    found = []
    for line in node_lines(view, host, "etcd-wal"):
        bound, _, count = line.partition(" ")
        try:
            found.append((float(bound), float(count)))
        except ValueError:
            continue
    return sorted(found)


@Check.named("etcd.fsync", Severity.WARNING, scope="cluster", needs=kubelet_of_masters, advice=True)
def _fsync(view: View, _: str) -> Verdict:
    """Is etcd's disk fast enough? Reads etcd's own statistics since its start. Reports a disk if more than 1 % of the
    writes to the log took longer than 128 ms. etcd recommends 10 ms, which a separate SSD achieves."""
    slow: dict[str, str] = {}
    for master in view.cluster.hosts.masters:
        buckets = _buckets(view, master.name)
        total = buckets[-1][1] if buckets else 0
        if total < _ENOUGH:
            continue
        late = total - max((count for bound, count in buckets if bound <= _SLOW), default=0)
        if late > 0.01 * total:
            slow[master.name] = f"{late / total:.1%} of {total:.0f} writes took longer than {_SLOW * 1000:.0f} ms"
    if not slow:
        return OK
    return Finding(
        f"etcd's disk is slow on {', '.join(slow)}",
        "\n".join(f"{host}: {words}" for host, words in slow.items()),
        "the disk is shared, or has no cache that survives a power failure; etcd waits for each write, and the API "
        "waits for etcd",
        kubectl(view.a_master, "-n kube-system logs -l component=etcd --tail=20")
        + "   # then put /var/lib/etcd on a separate SSD",
        hosts=tuple(slow),
    )


def _counts(status: dict[str, Any]) -> tuple[int, int] | None:
    """Entries applied, and revision."""
    try:
        return int(status["raftAppliedIndex"]), int(status["header"]["revision"])
    except KeyError, TypeError, ValueError:
        return None


@Check.named(
    "etcd.consistency",
    Severity.ERROR,
    scope="cluster",
    roles=frozenset({"master"}),
    needs=control_plane_of_masters,
    depends_on=("etcd.member", "etcd.members", "etcd.alarm"),
)
def _consistency(view: View, _: str) -> Verdict:
    """Do etcd's members have the same data? A member cannot be further behind in revisions than in applied entries;
    this finds large differences without any extra load. A corrupt member that detects itself raises an alarm
    (etcd.alarm), and `etcdctl endpoint hashkv --cluster` compares all data."""
    counts = {name: found for name, status in statuses(view).items() if (found := _counts(status))}
    if len(counts) < 2:
        return OK if len(master_names(view)) == 1 else Skipped("fewer than two members reported their revision")
    first, (applied, revision) = max(counts.items(), key=lambda item: item[1])
    # An entry raises the revision by at most one, so no member can be further behind in revisions than in entries.
    wrong = tuple(
        name
        for name, (its, own) in counts.items()
        if own > revision + _SLACK or revision - own > applied - its + _SLACK
    )
    if not wrong:
        return OK
    return Finding(
        f"etcd's data on {', '.join(wrong)} differs from {first}",
        "\n".join(f"{name}: {a} entries applied, revision {r}" for name, (a, r) in counts.items()),
        "a member was restored alone, or lost writes that it had confirmed; it returns different data than the others",
        etcdctl(first, "endpoint hashkv --cluster -w table"),
        hosts=wrong,
    )


@Check.named("etcd.space", Severity.WARNING, roles=MASTER, needs=control_plane_of_masters, depends_on=("etcd.member",))
def _waste(view: View, host: str) -> Verdict:
    """Is etcd's database file mostly empty? Reported from 512 MiB on, if more than half of the file is empty: empty
    space counts against the quota."""
    status = status_of(view, host)
    if status is None:
        return Skipped("the member did not respond")
    size, used = int(status.get("dbSize", 0)), int(status.get("dbSizeInUse", status.get("dbSize", 0)))
    if size < _WASTE_FROM or used * 2 >= size:
        return OK
    return Finding(
        f"{1 - used / size:.0%} of its etcd database is empty space",
        f"{size / 1024**2:.0f} MiB, of which {used / 1024**2:.0f} are in use",
        "much data was deleted; only a defragmentation releases the space, one member at a time",
        etcdctl(host, "defrag"),
    )
