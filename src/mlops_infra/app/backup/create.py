"""`backup etcd`: choose an etcd member, verify a snapshot on its master, encrypt it on arrival, verify and copy it."""

from __future__ import annotations

import hashlib
import io
import os
import queue
import tarfile
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra import __version__
from mlops_infra.app.backup.age_metric import write_age_metric
from mlops_infra.app.backup.bundle import Identity, Manifest, identity_of, verify
from mlops_infra.app.backup.copies import CopyResult, copy_to_all
from mlops_infra.app.backup.encrypt import Encryptor
from mlops_infra.app.backup.retention import RetentionRule, clocks_differ
from mlops_infra.app.backup.shared_key import shared_recipients
from mlops_infra.app.backup.store import SUFFIX, bundles, directory_of, new_name, remove, staged
from mlops_infra.app.inputs.site_files import site_files
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.backup_keys import KeyState, ensure_key, identities, key_path, key_state
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import CONFIG_FILES, Record, ask_masters
from mlops_infra.app.site.ssh_targets import targets
from mlops_infra.app.site.staleness import doubt_about, why_not_prune
from mlops_infra.errors import ExitCode, InfraError, UnreachableError, UsageError
from mlops_infra.operations.etcd_snapshot import (
    SCRIPT_COMMAND,
    SNAPSHOT_COMMAND,
    SNAPSHOT_DEADLINE,
    EtcdMember,
    SnapshotReader,
    balancer_script,
    choose,
    member_script,
    read_member,
    snapshot_payload,
)
from mlops_infra.phases.record_probes import SECRETS
from mlops_infra.transport import Session, Transport
from mlops_infra.transport.errors import explain

__all__ = ["EtcdBackup", "NewBundle", "StepTimer", "back_up_etcd", "publish", "take_backup"]

QUERY_DEADLINE = 25.0


@dataclass(frozen=True, slots=True)
class NewBundle:
    """A bundle that was created and verified.

    `seconds` by step, in order. `missing`: load balancers whose files are not in it. `removed`: bundles that retention
    removed.
    """

    bundle: Path
    size: int
    sha256: str
    manifest: Manifest
    host: str
    seconds: dict[str, float]
    total: float
    key: KeyState
    key_is_new: bool
    removed: tuple[Path, ...] = ()
    missing: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.PARTLY if self.missing else ExitCode.DONE


@dataclass(frozen=True, slots=True)
class EtcdBackup:
    """A new bundle, and the result of its copy to each destination."""

    new: NewBundle
    copies: tuple[CopyResult, ...]

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.PARTLY if any(one.problem for one in self.copies) else self.new.exit_code


@dataclass(slots=True)
class StepTimer:
    """Reports each step as it starts, and measures it. One thread at a time may call `start`."""

    report: Callable[[str], None]
    seconds: dict[str, float] = field(default_factory=dict)
    _current: str = ""
    _since: float = field(default_factory=time.monotonic)
    started: float = field(default_factory=time.monotonic)

    def start(self, step: str) -> None:
        """Ends the step before. An empty name only does that."""
        at = time.monotonic()
        if self._current:
            self.seconds[self._current] = round(self.seconds.get(self._current, 0.0) + at - self._since, 3)
        self._current, self._since = step, at
        if step:
            self.report(step)


@dataclass(slots=True)
class _Observed:
    """What masters and load balancers reported. `missing`: load balancers that did not respond."""

    members: dict[str, EtcdMember] = field(default_factory=dict)
    sessions: dict[str, Session] = field(default_factory=dict)
    files: dict[str, bytes] = field(default_factory=dict)
    missing: list[str] = field(default_factory=list)
    problems: dict[str, InfraError] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def back_up_etcd(
    context: SiteContext, transport: Transport, steps: StepTimer, *, source: str | None = None
) -> EtcdBackup:
    """Creates a bundle and copies it to all destinations. See `take_backup`."""
    new = take_backup(context, transport, steps, source=source)
    return EtcdBackup(new, copy_to_all(new.bundle, context, transport))


def take_backup(
    context: SiteContext,
    transport: Transport,
    steps: StepTimer,
    *,
    source: str | None = None,
    now: datetime | None = None,
) -> NewBundle:
    """Creates a bundle. A failure or an interruption leaves no files here or on the hosts.

    `source`: the master whose etcd member is used. Raises InfraError, KeyboardInterrupt.
    """
    cluster, site = context.cluster, context.site
    masters = [host.name for host in cluster.hosts.masters]
    if source is not None and source not in masters:
        raise UsageError(f"there is no master {source}", remedy=f"There are {', '.join(masters)}.")
    with ended_by_sigterm():
        steps.start("look")
        key_is_new = ensure_key(site)
        record = ask_masters(context, transport)
        # A restore would apply this workstation's file and secrets, however old they are.
        record.require(SECRETS)
        if doubt := doubt_about(site, record):
            record.require(*CONFIG_FILES)
        directory = directory_of(cluster, site)
        with staged(directory) as part:
            observed = _observe(context, transport, source)
            own = {f"cluster/{name}": content for name, content in site_files(context, record).items()}
            member, notes = _choose_member(observed, source)
            public_keys = shared_recipients(context, transport, record)
            notes = (*notes, *observed.notes)
            if doubt and doubt.is_stale:
                # A restore applies the file of its bundle.
                own["cluster/cluster.yaml"] = record.config.encode("utf-8", "surrogateescape")
                notes = (*notes, f"{site.config.name} is stale: the bundle has the masters' file instead")
            payload = snapshot_payload(
                node=member.host,
                address=cluster.host_named(member.host).node_address,
                cluster=cluster.name,
                tool=f"mlops-infra {__version__}",
                files={**own, **observed.files},
            )
            _fetch(observed.sessions[member.host], payload, part, public_keys, steps)
            steps.start("verify")
            keys = identities([key_path(site)])
            manifest = verify(part, keys, Identity(cluster.name, None))
            known = identity_of(cluster, site).ca_sha256
            if known is not None and known != manifest.cluster.ca_sha256:
                notes = (*notes, "the kubeconfig here has another CA: `mlops-infra kubeconfig` fetches the current one")
            digest, size = _written(part)
            when = now or datetime.now(UTC)
            bundle = publish(part, directory, manifest.cluster, when)
            if cluster.monitoring.enabled:
                notes = (*notes, *write_age_metric(observed.sessions[member.host]))
            steps.start("")
    removed, kept_because = _remove_expired(context, record, manifest, bundle, when)
    return NewBundle(
        bundle, size, digest, manifest, member.host, steps.seconds, round(time.monotonic() - steps.started, 3),
        key_state(cluster, site), key_is_new, removed, tuple(observed.missing),
        (*notes, *kept_because),
    )  # fmt: skip


def _remove_expired(
    context: SiteContext, record: Record, manifest: Manifest, bundle: Path, now: datetime
) -> tuple[tuple[Path, ...], tuple[str, ...]]:
    """After a new bundle was verified: what retention removed, and notes on why it removed nothing."""
    cluster = context.cluster
    rule = RetentionRule(cluster.name, manifest.cluster.ca_sha256 or "", cluster.backup, now)
    expired = rule.expired(bundles(bundle.parent, cluster.name), bundle.name)
    refused = expired.refused or (expired.removable and clocks_differ(manifest.host, manifest.created_at, now))
    if refused:
        return (), (f"no old bundle was removed: {refused}. Check the clocks: mlops-infra hosts exec -- date -u",)
    if expired.removable and (why := why_not_prune(context.site, record)):
        return (), (f"no old bundle was removed: {why}",)
    return remove(expired.removable), ()


def _observe(context: SiteContext, transport: Transport, source: str | None) -> _Observed:
    """Queries masters and load balancers in parallel. Returns once a healthy follower and all load balancers have
    replied, so that a dead master does not cost its timeout."""
    cluster = context.cluster
    reached = targets(cluster, context.site.config.parent)
    masters = [h.name for h in cluster.hosts.masters if source in (None, h.name)]
    balancers = [h.name for h in cluster.hosts.lb]
    answers: queue.Queue[tuple[str, Session | None, bytes, InfraError | None]] = queue.Queue()

    def query(name: str, script: bytes) -> None:
        try:
            session = transport.connect(reached[name])
            reply = session.exchange(SCRIPT_COMMAND, script, deadline=QUERY_DEADLINE)
            problem = None if reply.rc == 0 else explain(reply, name) or InfraError("its query failed", host=name)
            answers.put((name, session, reply.stdout, problem))
        except InfraError as error:
            answers.put((name, None, b"", error))

    for name in masters + balancers:
        script = member_script() if name in masters else balancer_script()
        threading.Thread(target=query, args=(name, script), name=f"observe-{name}", daemon=True).start()
    observed, pending = _Observed(), set(masters + balancers)
    while pending:
        name, session, output, problem = answers.get()
        pending.discard(name)
        if problem is None and name in balancers:
            try:
                observed.files |= _files_of(name, output, observed.notes)
            except tarfile.TarError as error:
                problem = InfraError("its configuration arrived damaged", host=name, details=str(error))
        if problem is not None:
            observed.problems[name] = problem
            observed.missing += [name] if name in balancers else []
        elif session is not None and (member := read_member(name, output)) is not None:
            observed.members[name], observed.sessions[name] = member, session
        found = choose(observed.members.values())
        if found and found.is_healthy and not found.is_leader and not pending & set(balancers):
            break
    return observed


def _choose_member(observed: _Observed, source: str | None) -> tuple[EtcdMember, tuple[str, ...]]:
    member = choose(observed.members.values())
    if member is None:
        failures = "\n".join(f"{name}: {problem.brief}" for name, problem in observed.problems.items())
        if observed.problems and len(observed.problems) - len(observed.missing) > 0 and not observed.members:
            raise UnreachableError(
                f"no etcd could be reached{f' on {source}' if source else ''}",
                details=failures,
                cause="The masters are down, or cannot be reached by SSH.",
                remedy="mlops-infra hosts ping",
            )
        raise InfraError(
            "no etcd member responds",
            details=failures,
            cause="The platform is not installed yet, or etcd is down on every master.",
            remedy="mlops-infra status",
        )
    if member.is_healthy:
        return member, ()
    return member, (f"etcd has no leader: this is the data of {member.host}, the most recent that could be read",)


def _files_of(host: str, archive: bytes, notes: list[str]) -> dict[str, bytes]:
    """The regular files of a load balancer's tar, by path in the bundle. Empty input: it has none.

    A file is left out and noted if the bundle's manifest cannot hold its name. Raises tarfile.TarError.
    """
    if not archive.strip(b"\0"):
        return {}
    found = {}
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for entry in tar:
            content = tar.extractfile(entry) if entry.isreg() else None
            if content is None or ".." in entry.name.split("/"):
                continue
            if entry.name.isprintable() and not set(entry.name) & {'"', "\\"}:
                found[f"hosts/{host}/{entry.name.lstrip('/')}"] = content.read()
            else:
                notes.append(f"{host}: {entry.name!a} is not in the bundle: unusual characters in its name")
    return found


def _fetch(session: Session, payload: bytes, part: Path, public_keys: Sequence[object], steps: StepTimer) -> None:
    with Encryptor(part, public_keys) as encryptor:
        reader = SnapshotReader(session.name, steps.start, encryptor.write)
        reply = session.exchange(SNAPSHOT_COMMAND, payload, deadline=SNAPSHOT_DEADLINE, sink=reader.give)
        if reply.rc != 0 or not reader.taken:
            raise explain(reply, session.name) or InfraError(
                "the backup failed on this host",
                host=session.name,
                details=reply.stderr[-1000:],
                cause="Its script stopped early.",
                remedy="mlops-infra backup etcd --from MASTER   with another master",
            )
        encryptor.finish()


def _written(part: Path) -> tuple[str, int]:
    """The sha256 and the size of a file, after it was written to the disk."""
    with part.open("rb") as file:
        os.fsync(file.fileno())
        digest = hashlib.file_digest(file, "sha256").hexdigest()
        return digest, file.tell()


def publish(part: Path, directory: Path, cluster: Identity, now: datetime, suffix: str = SUFFIX) -> Path:
    """Gives a complete file its name; never replaces another file. Raises InfraError."""
    for nth in range(100):
        bundle = directory / new_name(cluster.name, cluster.ca_sha256 or "", now, nth, suffix)
        if bundle.exists():
            continue
        try:
            # A hard link fails if another run has just used this name. Some file systems have no hard links.
            os.link(part, bundle)
        except FileExistsError:
            continue
        except OSError:
            part.rename(bundle)
        handle = os.open(directory, os.O_RDONLY)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)
        return bundle
    raise InfraError(f"{directory} has a hundred bundles of the same second")
