"""The state of the hosts before a restore, and whether a restore is allowed."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from urllib.parse import urlsplit

from mlops_infra.app.backup.bundle import BundleError, Manifest
from mlops_infra.app.restore.data_loss import DataLoss, compare
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.common.waiting import attempts
from mlops_infra.engine.connect import in_threads
from mlops_infra.engine.quorum import majority
from mlops_infra.errors import ExitCode, InfraError, UnreachableError
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND, EtcdMember, choose, read_member
from mlops_infra.operations.restore import host_state_script, keys_script
from mlops_infra.transport import Session, Transport
from mlops_infra.transport.errors import explain

__all__ = [
    "EarlierRestore",
    "HostState",
    "check_allowed",
    "check_space",
    "check_versions",
    "new_token",
    "observe_hosts",
    "parse_host_state",
    "read_data_loss",
    "restore_to_resume",
    "wait_for_leader",
]

QUERY_DEADLINE = 40.0
KEYS_DEADLINE = 180.0
PATIENCE = 15.0
"""Seconds: some ten election timeouts of kubeadm's etcd."""
PAUSE = 1.5


@dataclass(frozen=True, slots=True)
class EarlierRestore:
    """A restore that a host has marks of. `bundle`: its sha256. `replaced_data`: etcd's data there is the bundle's."""

    token: str
    bundle: str
    finished: bool
    replaced_data: bool = False


@dataclass(frozen=True, slots=True)
class HostState:
    """What a host reported. `member` is None where no etcd member responds."""

    host: str
    ca: str = ""
    key: bool = False
    kubelet: bool = False
    manifest: bool = False
    stopped_manifest: bool = False
    data: bool = False
    free: Mapping[str, int] = field(default_factory=dict)
    """KiB by directory."""
    restores: tuple[EarlierRestore, ...] = ()
    member: EtcdMember | None = None
    etcd: str = ""
    """ID of the etcd cluster that its member belongs to. Members that lost their data each start a separate one."""
    joined_as: str = ""
    """The address in the manifest of its etcd member."""
    addresses: tuple[str, ...] = ()

    @property
    def is_bare(self) -> bool:
        """As a worker: it has no kubelet that joined."""
        return not self.kubelet

    def has_moved_to(self, address: str) -> bool:
        return self.joined_as not in ("", address)

    def is_complete_master(self, ca: str) -> bool:
        return self.kubelet and self.key and self.ca == ca and (self.manifest or self.stopped_manifest)


def parse_host_state(host: str, output: bytes) -> HostState:
    """Reads the output of `host_state_script`. Raises InfraError where it is cut."""
    values: dict[str, str] = {}
    free: dict[str, int] = {}
    restores: list[EarlierRestore] = []
    for line in output.decode("utf-8", "replace").splitlines():
        key, _, value = line.partition(" ")
        if key.startswith("free:") and value.isdigit():
            free[key.removeprefix("free:")] = int(value)
        elif key == "restore" and len(parts := value.split()) == 3:
            token, bundle, state = parts
            restores.append(EarlierRestore(token, bundle, state == "finished", state in ("finished", "replaced")))
        else:
            values[key] = value
    if "answered" not in values:
        raise InfraError(
            "its state before the restore could not be read", host=host, details=output.decode("utf-8", "replace")[:300]
        )
    return HostState(
        host,
        values.get("ca", ""),
        key="key" in values,
        kubelet="kubelet" in values,
        manifest="manifest" in values,
        stopped_manifest="held" in values,
        data="data" in values,
        free=free,
        restores=tuple(restores),
        member=read_member(host, values.get("status", "").encode()),
        etcd=_cluster_id(values.get("status", "")),
        joined_as=urlsplit(values.get("peer", "")).hostname or "",
        addresses=tuple(values.get("addresses", "").split()),
    )


def _cluster_id(status: str) -> str:
    try:
        return str(json.loads(status)[0]["Status"]["header"]["cluster_id"])
    except ValueError, KeyError, IndexError, TypeError:
        return ""


def observe_hosts(context: SiteContext, transport: Transport) -> tuple[dict[str, HostState], dict[str, Session]]:
    """Queries all hosts in parallel. All must respond, since every master gets the restored data.

    Raises UnreachableError with the names of those that do not.
    """
    reached = targets_of(context)

    def query(name: str) -> tuple[HostState, Session] | InfraError:
        try:
            session = transport.connect(reached[name])
            return _query(name, session), session
        except InfraError as error:
            return error

    names = list(reached)
    answers = dict(zip(names, in_threads(query, names), strict=True))
    failed = {name: answer for name, answer in answers.items() if isinstance(answer, InfraError)}
    if failed:
        cause = next((error.cause for error in failed.values() if error.cause), "")
        raise UnreachableError(
            f"a restore needs every host, and {len(failed)} of {len(names)} do not respond: {', '.join(failed)}",
            details="\n".join(f"{name}: {error.brief}" for name, error in failed.items()),
            cause=f"Every master gets the restored data, and every kubelet restarts. {cause}",
            remedy="mlops-infra hosts ping; a reinstalled machine has new host keys: "
            "mlops-infra hosts trust --replace. Remove hosts that are permanently gone from cluster.yaml.",
            exit_code=ExitCode.UNREACHABLE if len(failed) == len(names) else ExitCode.PARTLY,
        )
    good = {name: answer for name, answer in answers.items() if not isinstance(answer, InfraError)}
    return {n: state for n, (state, _) in good.items()}, {n: session for n, (_, session) in good.items()}


def _query(name: str, session: Session) -> HostState:
    reply = session.exchange(SCRIPT_COMMAND, host_state_script(), deadline=QUERY_DEADLINE)
    if reply.rc != 0:
        raise explain(reply, name) or InfraError(
            "its state before the restore could not be read", host=name, details=reply.stderr[-300:]
        )
    return parse_host_state(name, reply.stdout)


def wait_for_leader(
    masters: Sequence[str],
    hosts: Mapping[str, HostState],
    sessions: Mapping[str, Session],
    *,
    patience: float = PATIENCE,
) -> dict[str, HostState]:
    """The states after members that hold data had `patience` seconds to elect a leader.

    During an election, for a second or two and longer on slow disks, a working etcd cannot be told from a dead one, and
    a restore would discard its data. Raises what the queries raise.
    """
    found = dict(hosts)
    for waited in attempts(patience, PAUSE):
        found |= {name: _query(name, sessions[name]) for name in masters if waited and _may_start(found[name])}
        if not _may_recover(masters, found):
            break
    return found


def _may_recover(masters: Sequence[str], hosts: Mapping[str, HostState]) -> bool:
    """There is no healthy majority, and members that do not respond yet could make it one."""
    healthy = len(_healthy_members(masters, hosts))
    return healthy < majority(len(masters)) <= healthy + sum(_may_start(hosts[n]) for n in masters)


def _is_healthy(state: HostState) -> bool:
    return state.member is not None and state.member.is_healthy


def _may_start(state: HostState) -> bool:
    """It has the manifest and the data of a member, and no healthy member."""
    return state.manifest and state.data and not _is_healthy(state)


def _healthy_members(masters: Sequence[str], hosts: Mapping[str, HostState]) -> list[str]:
    """The largest group of healthy members that belong to one etcd cluster."""
    healthy = [n for n in masters if _is_healthy(hosts[n])]
    ids = [hosts[n].etcd for n in healthy]
    most = max(ids, key=ids.count, default="")
    return [n for n in healthy if hosts[n].etcd == most]


def check_versions(manifest: Manifest, cluster: Cluster, path: str) -> None:
    """Raises BundleError where the bundle has another minor version of Kubernetes than cluster.yaml."""
    bundled, wanted = _minor(manifest.versions.get("kubelet", "")), _minor(cluster.versions.kubernetes)
    if bundled and bundled != wanted:
        raise BundleError(
            f"{path} is of Kubernetes {bundled}, and cluster.yaml says {wanted}",
            cause="Another minor version may not be able to read the data.",
            remedy=f"Set versions.kubernetes in cluster.yaml to a release of {bundled}, restore, then upgrade.",
        )


def _minor(text: str) -> str:
    return ".".join(text.rpartition(" ")[2].removeprefix("v").split(".")[:2])


def check_allowed(
    cluster: Cluster, hosts: Mapping[str, HostState], ca: str, token: str | None, *, roll_back: bool
) -> None:
    """Raises InfraError where the hosts hold another cluster, or an etcd that works and `roll_back` is not set.

    `token`: the restore that would be resumed. An etcd that already has its data has nothing to lose.
    """
    other = [n for n in (h.name for h in cluster.nodes) if hosts[n].ca and hosts[n].ca != ca]
    if other:
        raise BundleError(
            f"{', '.join(other)}: these hosts hold another cluster than the bundle",
            details=f"CA of the bundle  {ca}\nCA of the host    {hosts[other[0]].ca}",
            cause="The platform was rebuilt after this backup, or these hosts belong to another platform.",
            remedy="Use a bundle of the cluster that is there (`mlops-infra backup list`). To replace that cluster: "
            "mlops-infra reset, then restore.",
        )
    masters = [h.name for h in cluster.hosts.masters]
    healthy = _healthy_members(masters, hosts)
    if roll_back or len(healthy) < majority(len(masters)) or all(_has_data_of(hosts[n], token) for n in healthy):
        return
    missing = [n for n in masters if n not in healthy]
    lost = ", ".join(missing)
    if lost:
        instead = f"{' && '.join(f'mlops-infra masters replace {name}' for name in missing)}."
    else:
        instead = "For single objects: mlops-infra backup put-back."
    raise InfraError(
        f"etcd works: {', '.join(healthy)} {'has' if len(healthy) == 1 else 'have'} a majority, and "
        + (f"only {lost} is lost" if lost else "none is lost"),
        cause="A restore would discard all changes since the backup.",
        remedy=f"{instead} To go back to the backup all the same: add --roll-back",
    )


def _has_data_of(state: HostState, token: str | None) -> bool:
    return any(one.token == token and one.replaced_data for one in state.restores)


def check_space(masters: Sequence[str], hosts: Mapping[str, HostState], size: int) -> None:
    """Raises InfraError where a master has too little space for a snapshot of `size` bytes."""
    for name in masters:
        short = [
            f"{d} has {hosts[name].free[d]} KiB free, {need // 1024} are needed"
            for d, need in (("/var/lib/etcd", size + (64 << 20)), ("/var/lib/mlops-infra", size + (16 << 20)))
            if d in hosts[name].free and hosts[name].free[d] < need // 1024
        ]
        if short:
            raise InfraError(
                "there is too little space for the restored data", host=name, details="\n".join(short),
                remedy=f"mlops-infra hosts exec --limit {name} -- df -h   then run again: nothing was changed.",
            )  # fmt: skip


def restore_to_resume(hosts: Mapping[str, HostState], masters: Sequence[str], bundle: str) -> str | None:
    """The token of an unfinished restore of this bundle (its sha256); None: a new restore starts.

    Only the last unfinished restore counts: another one in between has changed the masters.
    """
    unfinished = [one for name in masters for one in hosts[name].restores if not one.finished]
    last = max(unfinished, key=lambda one: one.token, default=None)
    return last.token if last is not None and last.bundle == bundle else None


def new_token() -> str:
    return f"{datetime.now(UTC).strftime('%Y%m%dT%H%M%SZ')}-{secrets.token_hex(3)}"


def read_data_loss(
    hosts: Mapping[str, HostState],
    sessions: Mapping[str, Session],
    manifest: Manifest,
    keys: bytes | None,
    report: Callable[[str], None] = lambda step: None,
) -> DataLoss:
    """What a restore would discard. Unknown where no etcd member responds."""
    member = choose(state.member for state in hosts.values() if state.member is not None)
    if member is None:
        return DataLoss(known=False)
    try:
        report("keys")
        reply = sessions[member.host].exchange(SCRIPT_COMMAND, keys_script(), deadline=KEYS_DEADLINE)
        if reply.rc != 0:
            return DataLoss(known=False)
        return compare(reply.stdout, int(manifest.etcd["revision"]), keys)
    except InfraError, ValueError, KeyError, OSError, EOFError:
        return DataLoss(known=False)
