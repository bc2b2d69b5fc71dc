"""The scripts that create a bundle on a master, and how their output is read.

They are plain POSIX sh: the timer of a master runs the same ones and pipes the output into `age`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import https_url
from mlops_infra.errors import InfraError
from mlops_infra.operations.packed import tar_of
from mlops_infra.render import render

__all__ = [
    "SCRIPT_COMMAND",
    "SNAPSHOT_COMMAND",
    "SNAPSHOT_DEADLINE",
    "EtcdMember",
    "SnapshotReader",
    "balancer_script",
    "choose",
    "member_script",
    "read_member",
    "snapshot_payload",
    "snapshot_script",
]

SCRIPT_COMMAND = "exec sh -s"
SNAPSHOT_COMMAND = (
    "umask 077; mkdir -p /var/lib/mlops-infra && dir=$(mktemp -d /var/lib/mlops-infra/backup.XXXXXXXX) || exit 1; "
    'tar -C "$dir" -xf - || { rm -rf "$dir"; exit 1; }; exec sh "$dir/run.sh" "$dir" </dev/null'
)
SNAPSHOT_DEADLINE = 1800.0
"""Seconds for snapshot, trial restore and transfer together: a database of 8 GiB over a slow line."""

MASTER_PATHS = (
    "/etc/kubernetes",
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/instance-config.yaml",  # from Kubernetes 1.34 on
    "/var/lib/kubelet/kubeadm-flags.env",
    "/etc/default/kubelet",
    "/etc/systemd/system/kubelet.service.d",
    "/etc/containerd",
    "/etc/systemd/system/containerd.service.d",
    "/etc/crictl.yaml",
    "/etc/keepalived",
    "/etc/haproxy",
    "/var/lib/mlops-infra/applied-values.json",
    "/var/lib/mlops-infra/cluster.yaml",
    "/var/lib/mlops-infra/secrets.json",
    "/var/lib/mlops-infra/recipient",
    "/var/lib/mlops-infra/format",
)
BALANCER_PATHS = ("etc/haproxy", "etc/keepalived")


_LONGEST_LINE = 1 << 20
"""Bytes of a line of progress that are read: a host must not fill the memory."""


@dataclass(frozen=True, slots=True)
class EtcdMember:
    """The status of an etcd member. `size`: of its database, in bytes. `index`: its last raft log entry."""

    host: str
    version: str
    size: int
    index: int
    is_leader: bool
    is_learner: bool
    has_leader: bool
    errors: tuple[str, ...] = ()

    @property
    def is_healthy(self) -> bool:
        return self.has_leader and not self.is_learner and not any("CORRUPT" in e for e in self.errors)


def member_script() -> bytes:
    return render("backup/look.sh.j2").encode()


def balancer_script() -> bytes:
    return render("backup/lb.sh.j2", paths=BALANCER_PATHS).encode()


def read_member(host: str, output: bytes) -> EtcdMember | None:
    """Reads the output of `member_script`; None when there is no etcd member or it does not respond."""
    try:
        status: Mapping[str, Any] = json.loads(output)[0]["Status"]
        header = status["header"]
        return EtcdMember(
            host,
            str(status.get("version", "")),
            int(status.get("dbSize", 0)),
            int(status.get("raftIndex", 0)),
            is_leader=status.get("leader", 0) == header["member_id"],
            is_learner=bool(status.get("isLearner", False)),
            has_leader=bool(status.get("leader", 0)),
            errors=tuple(str(e) for e in status.get("errors") or ()),
        )
    except ValueError, KeyError, IndexError, TypeError:
        return None


def choose(members: Iterable[EtcdMember]) -> EtcdMember | None:
    """A healthy follower, else the healthy leader, else (without a quorum) the member with the most recent data.

    Never a learner or a member with corrupt data.
    """
    usable = [m for m in members if not m.is_learner and not any("CORRUPT" in e for e in m.errors)]
    healthy = [m for m in usable if m.is_healthy]
    followers = [m for m in healthy if not m.is_leader]
    if followers or healthy:
        return max(followers or healthy, key=lambda m: m.index)
    return max(usable, key=lambda m: m.index, default=None)


def snapshot_script(*, node: str, address: str, cluster: str, tool: str, borrows_etcdutl: bool = True) -> str:
    """The script that `SNAPSHOT_COMMAND` and the masters' timer run. Its argument is a temporary directory.

    `borrows_etcdutl`: False where the image of etcd is known to have all its programs.
    """
    return render(
        "backup/snapshot.sh.j2",
        node=node, server=https_url(address, 6443), cluster=cluster, tool=tool,
        paths=MASTER_PATHS, deadline=900, borrows_etcdutl=borrows_etcdutl,
    )  # fmt: skip


def snapshot_payload(*, node: str, address: str, cluster: str, tool: str, files: Mapping[str, bytes]) -> bytes:
    """The tar for `SNAPSHOT_COMMAND`. `files`: more files for the bundle, by path (`cluster/cluster.yaml`,
    `hosts/lb-1/etc/…`)."""
    script = snapshot_script(node=node, address=address, cluster=cluster, tool=tool)
    return tar_of({"run.sh": script.encode(), **{f"tree/{path}": content for path, content in files.items()}})


class SnapshotReader:
    """Reads the output of a script piece by piece: lines with its progress, then data, which `take` gets.

    `step` gets the name of each step as it starts. `notes`: the values that the script printed. `failure` makes an
    error of host, kind and text.
    """

    def __init__(
        self,
        host: str,
        step: Callable[[str], None],
        take: Callable[[bytes], None],
        failure: Callable[[str, str, str], InfraError] | None = None,
    ) -> None:
        self._host = host
        self._step = step
        self._take = take
        self._failure = failure or _failure
        self.notes: dict[str, str] = {}
        self._lines = bytearray()
        self.taken = 0
        self._in_tar = False

    def give(self, data: bytes) -> None:
        """Raises InfraError for a line that starts with `!`."""
        if not self._in_tar:
            self._lines += data
            data = self._read_lines()
        if data:
            self.taken += len(data)
            self._take(data)

    def _read_lines(self) -> bytes:
        while (end := self._lines.find(b"\n")) >= 0:
            line = self._lines[:end].decode("utf-8", "replace")
            del self._lines[: end + 1]
            if line == ">":
                self._in_tar = True
                rest, self._lines = bytes(self._lines), bytearray()
                return rest
            if line.startswith("@ "):
                self._step(line[2:])
            elif line.startswith("! "):
                kind, _, text = line[2:].partition(" ")
                raise self._failure(self._host, kind, text.strip())
            elif line.startswith("= "):
                name, _, value = line[2:].partition(" ")
                self.notes[name] = value
        if len(self._lines) > _LONGEST_LINE:
            raise self._failure(self._host, "", "it sends a line without end")
        return b""


_FAILURES = {
    "busy": (
        "another backup is running there",
        "Another user or a timer started it.",
        "Wait until it has finished, then: mlops-infra backup etcd",
    ),
    "no-etcdutl": (
        "the image with etcdutl cannot be pulled",
        "The image of etcd in Kubernetes 1.34.0 and 1.34.1 has no etcdutl, which checks the snapshot.",
        "Add the image to your mirror, or upgrade Kubernetes to 1.34.3 or later.",
    ),
    "no-etcd": (
        "etcd is not running there",
        "The kubelet or containerd is down, or the container of etcd stopped.",
        "mlops-infra hosts exec --limit {host} -- crictl ps -a",
    ),
    "space": (
        "there is too little space for a snapshot and its trial restore",
        "The disk is nearly full, and etcd itself needs the rest.",
        "mlops-infra hosts exec --limit {host} -- df -h /var/lib/etcd /var/lib/mlops-infra",
    ),
    "no-snapshot": (
        "etcd could not create a snapshot",
        "The member is overloaded, or its certificates have expired.",
        "mlops-infra hosts exec --limit {host} -- journalctl -u kubelet -n 50",
    ),
    "bad-snapshot": (
        "the snapshot is damaged and was removed",
        "The disk or the memory of this host is faulty.",
        "mlops-infra hosts exec --limit {host} -- dmesg; then mlops-infra backup etcd --from MASTER",
    ),
    "no-count": (
        "the keys of the cluster could not be listed at the revision of the snapshot",
        "etcd has compacted this revision, or the member is overloaded.",
        "mlops-infra backup etcd",
    ),
    "bad-restore": (
        "the trial restore of the snapshot failed; the snapshot was removed",
        "It is damaged, or a container could not be started on this host.",
        "mlops-infra backup etcd --from MASTER   with another master",
    ),
    "differs": (
        "the trial restore has other keys than the running cluster; the snapshot was removed",
        "The data of this etcd member may be corrupt.",
        "mlops-infra backup etcd --from MASTER   with another master; compare `etcdctl endpoint hashkv` of all members",
    ),
    "files": (
        "files of this host could not be read",
        "The disk of this host is faulty.",
        "mlops-infra hosts exec --limit {host} -- dmesg",
    ),
}


def _failure(host: str, kind: str, text: str) -> InfraError:
    brief, cause, remedy = _FAILURES.get(kind, ("the backup failed there", "", ""))
    return InfraError(brief, host=host, details=text, cause=cause, remedy=remedy.format(host=host))
