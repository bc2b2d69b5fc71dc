"""The operations that restore etcd on all masters, and the queries before them.

Each operation leaves a mark in `STATE/<token>/` on its host when it succeeds, so that an interrupted restore continues
there. Every restore has a new token, also with the same bundle.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from shlex import quote

from mlops_infra.core import (
    Absent,
    Facts,
    Input,
    Inputs,
    Operation,
    OperationStatus,
    Probe,
    PutFile,
    Script,
    Stat,
    StatFact,
    https_url,
)
from mlops_infra.operations.evidence import evidence
from mlops_infra.operations.scripted import done, pending, unknown
from mlops_infra.render import render

__all__ = [
    "STATE",
    "Master",
    "Restore",
    "emptied_command",
    "etcd_on_loopback_script",
    "host_state_script",
    "keys_script",
    "rejoined",
]

STATE = "/var/lib/mlops-infra/restore"
DATA = "/var/lib/etcd"
LEAST_BUMP = 1_000_000_000
"""The increase that etcd's documentation recommends (etcd#16028): more than the revisions since the snapshot. Used
where the clock is behind the revision of the snapshot."""
_BUMP_EPOCH = 1_577_836_800
_BUMP_RATE = 1000
_CONFIG = "/run/mlops-infra/restore-init.yaml"


@dataclass(frozen=True, slots=True)
class Master:
    """A member of the restored etcd. `address`: of its node; `server`: URL of its API server.

    `config`: kubeadm's YAML for this host. `identity`: files of the cluster that a bare host gets, by path; None where
    the host has them.
    """

    name: str
    address: str
    server: str
    config: str
    identity: Mapping[str, bytes] | None = None

    @property
    def peer(self) -> str:
        return https_url(self.address, 2380)


@dataclass(frozen=True, slots=True)
class Restore:
    """One restore. `version`: the etcd release of the bundle; `sha256` and `revision`: of the snapshot."""

    token: str
    masters: tuple[Master, ...]
    version: str
    sha256: str
    revision: int
    has_moved: bool = False
    """Whether the only master has a new address."""

    @property
    def work(self) -> str:
        return f"{STATE}/{self.token}"

    @property
    def bump(self) -> int:
        """The increase of the revision: up to the time of this restore, in milliseconds since 2020.

        After a restore the revision must be higher than any that a client has seen: a client that watches from a later
        revision waits for it without an error. So the resulting revision depends on the time, not the increase: the
        snapshot of a restored cluster has an increase in it already, and an older snapshot that is restored after it
        would get a lower revision (MetalLB's controller then assigned no more addresses).
        """
        started = datetime.strptime(self.token[:16], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        jump = (int(started.timestamp()) - _BUMP_EPOCH) * _BUMP_RATE - self.revision
        return jump if jump > 0 else LEAST_BUMP

    def stop(self, master: Master) -> Operation:
        """Stops API server, controllers, scheduler and etcd of this master; clears an earlier unfinished restore."""
        return self._operation(
            "stopped", f"stop the control plane of {master.name}", "restore-stop", deadline=300,
            data=DATA, token=self.token,
        )  # fmt: skip

    def identity(self, master: Master) -> Operation:
        """Rebuilds this master on a bare host. Only for masters with `identity`."""
        files = tuple(
            PutFile(path, content, mode=0o644 if path.endswith(".crt") else 0o600, sensitive=True)
            for path, content in sorted((master.identity or {}).items())
        )
        return self._operation(
            "identity",
            f"rebuild {master.name} from the certificate authorities of the bundle",
            "restore-identity",
            files=(*files, self._config(master)),
            deadline=600,
        )

    def data(self, master: Master) -> Operation:
        """Replaces the data of this etcd member by that of the snapshot."""
        return self._operation(
            "data", f"restore etcd's data on {master.name}", "restore-data", deadline=1800,
            node=master.name, peer=master.peer, token=self.token, sha256=self.sha256, bump=self.bump,
            cluster=",".join(f"{m.name}={m.peer}" for m in self.masters), data=DATA,
            version=self.version, minor=".".join(self.version.split(".")[:2]),
        )  # fmt: skip

    def etcd(self, master: Master) -> Operation:
        return self._operation("etcd", f"start etcd on {master.name}", "restore-etcd", deadline=400)

    def api(self, master: Master) -> Operation:
        """Checks the etcd members, then starts API server, controllers, scheduler and kubelet."""
        return self._operation(
            "api", f"start the control plane of {master.name}", "restore-api", files=(self._config(master),),
            deadline=600, count=len(self.masters), server=master.server, node=master.name, config=_CONFIG,
        )  # fmt: skip

    def absent(self, master: Master, nodes: tuple[str, ...]) -> Operation:
        """Lets nodes with bare hosts join, and waits for the endpoint. Runs on one master."""
        title = f"let {', '.join(nodes)} join again" if nodes else "wait for the endpoint"
        return self._operation("absent", title, "restore-absent", deadline=300, server=master.server, absent=nodes)

    def kubelet(self, name: str) -> Operation:
        return self._operation("kubelet", f"restart the kubelet of {name}", "restore-kubelet", deadline=120)

    def new_address(self, master: Master) -> Operation:
        title = f"replace the pods that have the old address of {master.name}"
        return self._operation("moved", title, "restore-moved", deadline=240, node=master.name, address=master.address)

    def volumes(self, name: str, seed: Master, storage_class: str) -> Operation:
        """Creates missing directories of the volumes that `storage_class`, a local-path, has on this node.
        `emptied_command` lists them afterwards."""
        asked = render("backup/volumes.sh.j2", server=seed.server, node=name, storage_class=storage_class)

        def script(inputs: Inputs) -> Script:
            paths = inputs["volumes"].reveal().split()
            return Script(render("backup/restore-volumes.sh.j2", state=STATE, work=self.work, paths=paths))

        title = f"create missing directories of volumes on {name}"
        return replace(
            self._operation("volumes", title, "restore-volumes", deadline=120, paths=[]),
            script=script,
            inputs=(Input(seed.name, asked, deadline=400),),
        )

    def finish(self, master: Master) -> Operation:
        return self._operation(
            "finished", f"clean up on {master.name}", "restore-finish", deadline=120,
            data=DATA, token=self.token,
        )  # fmt: skip

    # ------------------------------------------------------------------------------------------------------------

    def _config(self, master: Master) -> PutFile:
        return PutFile(_CONFIG, master.config.encode(), mode=0o600, sensitive=True)

    def _operation(
        self,
        mark: str,
        title: str,
        template: str,
        *,
        files: tuple[PutFile, ...] = (),
        deadline: int,
        **values: object,
    ) -> Operation:
        text = render(f"backup/{template}.sh.j2", **{"state": STATE, "work": self.work, "config": _CONFIG, **values})
        script = Script(text, files)
        probe = Stat(f"{self.work}/{mark}")
        asked: frozenset[Probe[object]] = frozenset({probe})  # type: ignore[arg-type]
        return Operation(
            id=f"restore-{mark}",
            title=title,
            probes=asked,
            status=lambda facts: _status(facts, probe),
            script=lambda _: script,
            deadline=deadline,
        )


def _status(facts: Facts, probe: Stat) -> OperationStatus:
    answer = facts.get(probe)
    if isinstance(answer, StatFact):
        return done()
    if isinstance(answer, Absent):
        return pending("not done yet")
    return unknown("the host was not queried")


def rejoined(join: Operation, node: str) -> Operation:
    """The join of a bare host whose node exists in the restored cluster, which counts as broken at any other time."""

    def status(facts: Facts) -> OperationStatus:
        seen = evidence(facts, node, join.id)
        if seen.known and seen.nothing and not seen.interrupted:
            return pending("its host is newer than the backup")
        return join.status(facts)

    return replace(join, status=status)


def host_state_script() -> bytes:
    """Prints the state of a host before a restore, as lines `key value`."""
    return render("backup/restore-look.sh.j2", state=STATE).encode()


def etcd_on_loopback_script() -> bytes:
    return render("backup/etcd-on-loopback.sh.j2").encode()


def keys_script() -> bytes:
    """Prints all keys of an etcd member with their revisions: JSON of etcdctl, compressed with gzip."""
    return render("backup/keys.sh.j2").encode()


def emptied_command(token: str) -> str:
    """Lists the empty directories that this restore created for volumes on a host."""
    return f"cat {quote(f'{STATE}/{token}/volumes')}"
