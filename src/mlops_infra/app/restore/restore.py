"""`backup restore`: a whole cluster from a bundle, to its hosts or to bare hosts with the same names.

`phases.lifecycle.restore` has the order of the steps. Existing data of etcd is moved aside, never deleted. Each
step leaves a mark on its host, so an interrupted restore continues where it stopped.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path, PurePosixPath
from shlex import join, quote
from typing import Any

from mlops_infra.app.backup.bundle import KEYS, SNAPSHOT, Identity, Manifest, extract, verify
from mlops_infra.app.backup.create import StepTimer
from mlops_infra.app.backup.upload import upload
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.inputs.site_files import check_named
from mlops_infra.app.preflight_report import refuse
from mlops_infra.app.restore.bundled_values import bundled_values, value_files
from mlops_infra.app.restore.data_loss import DataLoss
from mlops_infra.app.restore.restore_files import master_files
from mlops_infra.app.restore.restore_key import ENCRYPTION_PATHS, key_for_restore, keys_on
from mlops_infra.app.restore.restore_preflight import (
    PATIENCE,
    HostState,
    check_allowed,
    check_space,
    check_versions,
    new_token,
    observe_hosts,
    read_data_loss,
    restore_to_resume,
    wait_for_leader,
)
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.difference import difference
from mlops_infra.app.site.generated import VOLUMES_PASSWORD
from mlops_infra.app.site.guards import format_findings
from mlops_infra.app.site.record import format_in
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.common.waiting import attempts
from mlops_infra.core import Phase
from mlops_infra.engine.connect import Master as Asked
from mlops_infra.engine.interrupt import interruptible
from mlops_infra.engine.result import RunResult
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.migrations.new_defaults import arriving_defaults
from mlops_infra.model.cluster import ENCRYPTION_FILE, Cluster
from mlops_infra.model.omitted import Values, is_omitted
from mlops_infra.model.sections.timeouts import without_timeouts
from mlops_infra.operations.restore import STATE, Master, Restore, emptied_command
from mlops_infra.phases.kubeadm.config import init_yaml
from mlops_infra.phases.programs import restore_phases
from mlops_infra.phases.record import CONFIG_COPY
from mlops_infra.phases.record_probes import FORMAT_FILE
from mlops_infra.phases.user_pods import POLICY
from mlops_infra.transport import Session, Transport

__all__ = [
    "BARE_PHASES",
    "RestorePlan",
    "apply_restore",
    "emptied",
    "phases_before",
    "phases_of",
    "plan_restore",
    "volumes_on_nodes",
]

BARE_PHASES = frozenset({"hosts", "firewall", "firewall-kept", "runtime", "lb", "masters", "restic"})
"""What `up` installs on bare hosts before a cluster can be restored to them."""
_SAVES_VOLUMES = "backup.volumes.enabled"


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """What a restore would do.

    `rebuilt`: bare masters; `rejoined`: bare workers. `resumes`: it was interrupted; `replaced_data`: after etcd's data
    was replaced, so that nothing more is lost. `files`: paths that bare masters get from the bundle; `ignored_files`:
    paths that they do not get, although no phase of `up` writes them.
    """

    bundle: Path
    digest: str
    manifest: Manifest
    token: str
    resumes: bool
    replaced_data: bool
    masters: tuple[str, ...]
    rebuilt: tuple[str, ...]
    rejoined: tuple[str, ...]
    bare_balancers: tuple[str, ...]
    files: tuple[str, ...]
    ignored_files: tuple[str, ...]
    loss: DataLoss
    keys: Sequence[Any] = field(repr=False)
    """The private keys that opened the bundle: their files may be pipes, which can be read only once."""
    hosts: Mapping[str, HostState] = field(repr=False)
    sessions: Mapping[str, Session] = field(repr=False)
    encryption: bytes = field(default=b"", repr=False)
    """The file with the key for Secrets that bare masters get; empty if there is none."""
    has_volumes: bool = False
    """Whether volumes have backups of their own."""
    endpoints: tuple[str, ...] = ()
    """Those of `mlops` in the bundle, as `NAMESPACE/NAME`."""
    values: Values = field(default_factory=dict)
    """What the restored platform has for the keys that cluster.yaml omits."""
    new_defaults: tuple[str, ...] = ()
    """The defaults that the bundle's platform lacked, and that the `up` at the end brings."""
    has_moved: bool = False
    """Whether the only master is rebuilt because it has a new address. It is not bare."""
    fetched_from: str = ""
    """The master or the destination that had the bundle; empty if the workstation had it."""
    file_changes: tuple[str, ...] = ()
    """How cluster.yaml differs from the one that was applied when the bundle was made."""

    @property
    def may_be_to_bare_hosts(self) -> bool:
        """The masters that an interrupted restore has rebuilt are no longer bare."""
        return not self.has_moved and (self.resumes or set(self.rebuilt) == set(self.masters))

    @property
    def needs_preparing(self) -> bool:
        return bool(self.rebuilt or self.rejoined or self.bare_balancers)


def plan_restore(
    context: SiteContext,
    transport: Transport,
    path: Path,
    keys: Sequence[Any],
    steps: StepTimer,
    *,
    roll_back: bool = False,
    patience: float = PATIENCE,
) -> RestorePlan:
    """Reads the whole bundle and observes all hosts; changes nothing. `patience`: seconds for etcd to elect a leader.

    Raises ConfigError where a file or variable that cluster.yaml names is missing here, BundleError for a bundle that
    is damaged or of another cluster or version, InfraError where a restore would do harm or cannot work.
    """
    masters = [h.name for h in context.cluster.hosts.masters]
    check_named(context)
    steps.start("verify")
    # The CA is compared with that of the hosts. The kubeconfig here may be that of a platform that no longer exists.
    manifest = verify(path, keys, Identity(context.cluster.name, None))
    of_master = {f"hosts/{manifest.host}{name}": name for name in ENCRYPTION_PATHS}
    format_file = f"hosts/{manifest.host}{FORMAT_FILE.path}"
    read = extract(path, keys, lambda name: name in (KEYS, format_file, *of_master, *value_files(manifest)))
    values = _restored_values(context, bundled_values(manifest, read, context.site.config.read_text("utf-8-sig")))
    present = context.cluster
    context = context.with_running(values)
    cluster = context.cluster
    check_versions(manifest, cluster, str(path))
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    steps.start("look")
    hosts, sessions = observe_hosts(context, transport)
    hosts = wait_for_leader(masters, hosts, sessions, patience=patience * cluster.timeouts.scale)
    token, ca = restore_to_resume(hosts, masters, digest), manifest.cluster.ca_sha256 or ""
    check_allowed(cluster, hosts, ca, token, roll_back=roll_back)
    check_space(masters, hosts, manifest.files[SNAPSHOT][0])
    rebuilt = tuple(n for n in masters if not hosts[n].is_complete_master(ca))
    if token is None and len(rebuilt) < len(masters):
        # These masters keep their Kubernetes, also where cluster.yaml names none.
        check_versions(manifest, present, str(path))
    only = cluster.hosts.masters[0]
    has_moved = cluster.can_move and hosts[only.name].has_moved_to(only.node_address)
    if has_moved and hosts[only.name].data and token is None and not roll_back:
        raise InfraError(
            "etcd is down because this host has a new address, but its data is there",
            host=only.name,
            cause="A restore would discard all changes since the backup.",
            remedy="mlops-infra masters move. To go back to the backup all the same: add --roll-back",
        )
    if has_moved:
        rebuilt = (only.name,)
    files, ignored = master_files(manifest, cluster) if rebuilt else ((), ())
    replaced = any(one.token == token and one.replaced_data for n in masters for one in hosts[n].restores)
    # Bare masters have no format of their own.
    refuse(format_findings(format_in(read.get(format_file, b"").decode("ascii", "replace"))))
    bundled = {name: read[entry] for entry, name in of_master.items() if entry in read}
    kept = partial(keys_on, {name: sessions[name] for name in masters if name not in rebuilt})
    encryption, listed = key_for_restore(cluster, bundled, kept, rebuilds=bool(rebuilt)), read.get(KEYS)
    files += (ENCRYPTION_FILE,) if encryption and rebuilt else ()
    loss = DataLoss(known=False) if replaced else read_data_loss(hosts, sessions, manifest, listed, steps.start)
    steps.start("")
    return RestorePlan(
        path, digest, manifest, token or new_token(), token is not None, replaced, tuple(masters), rebuilt,
        tuple(h.name for h in cluster.hosts.workers if hosts[h.name].is_bare),
        _bare_balancers(cluster, hosts, masters), files, ignored, loss, keys, hosts, sessions, encryption,
        _has_saved_volumes(context), _endpoints_in(listed or b""), values, _new_defaults(context, listed or b""),
        has_moved, file_changes=_file_changes(context, read.get(f"hosts/{manifest.host}{CONFIG_COPY}")),
    )  # fmt: skip


def _file_changes(context: SiteContext, applied: bytes | None) -> tuple[str, ...]:
    """Bare masters have no record that would show a stale cluster.yaml, so the plan shows the difference."""
    own = without_timeouts(context.site.config.read_text("utf-8"))
    if applied is None or applied == own.encode():
        return ()
    return tuple(difference(applied.decode("utf-8", "replace"), own))


def _restored_values(context: SiteContext, bundled: Values) -> Values:
    """Returns the bundle's values, with what has begun since then and outlasts a restore.

    Masters that encrypt cannot go back, and later backups of volumes are better than none.
    """
    begun = {key: True for key in ("security.encrypt_secrets", _SAVES_VOLUMES) if context.running.get(key)}
    return {**bundled, **begun}


def _new_defaults(context: SiteContext, keys: bytes) -> tuple[str, ...]:
    """`keys` are those of etcd in the bundle."""
    has_policy = f"/registry/validatingadmissionpolicies/{POLICY.name}".encode() in keys.split()
    return tuple(arriving_defaults(context.cluster, context.document, context.running, confines_pods=has_policy))


def _has_saved_volumes(context: SiteContext) -> bool:
    """Whether volumes have backups. They have none if only the default of a later release switches them on."""
    was_on = context.running.get(_SAVES_VOLUMES) or not is_omitted(context.document, _SAVES_VOLUMES)
    # The `up` that has switched them on after the bundle has left their password here.
    has_begun = (context.site.secrets / VOLUMES_PASSWORD).is_file()
    return context.cluster.backup.saves_volumes and bool(was_on or has_begun)


def _endpoints_in(keys: bytes) -> tuple[str, ...]:
    """Returns the endpoints among these keys of etcd. Each has a Deployment and a Secret with the same name."""
    text = keys.decode("utf-8", "replace")
    deployments, secrets = (
        set(re.findall(rf"^/registry/{kind}/([^/]+)/serve-(.+)$", text, re.MULTILINE))
        for kind in ("deployments", "secrets")
    )
    return tuple(f"{namespace}/{name}" for namespace, name in sorted(deployments & secrets))


def phases_before(plan: RestorePlan) -> frozenset[str]:
    """Returns the phases of `up` that the hosts need before the restore."""
    if not plan.has_moved:
        return BARE_PHASES
    # The kubelet's phase would wait for the API, and HAProxy on the master for that phase.
    return frozenset({"hosts"})


def _bare_balancers(cluster: Cluster, hosts: Mapping[str, HostState], masters: Sequence[str]) -> tuple[str, ...]:
    """A load balancer has nothing that shows whether it is bare: where all masters are bare, it counts as bare too."""
    if all(hosts[name].is_bare for name in masters):
        return tuple(h.name for h in cluster.hosts.lb)
    return ()


def apply_restore(
    context: SiteContext,
    transport: Transport,
    plan: RestorePlan,
    steps: StepTimer,
    *,
    progress: Callable[[tuple[Phase, ...]], Any],
    report: Callable[[int, int], None] = lambda done, size: None,
) -> RunResult:
    """Uploads the snapshot and runs the phases. Bare hosts must be prepared already (`BARE_PHASES`).

    `progress`: a context manager that shows events of these phases. `report` gets uploaded and total bytes. Raises
    InfraError before anything is stopped; later failures are in the result.
    """
    cluster = context.cluster
    masters = [h.name for h in cluster.hosts.masters]
    missing = {n: plan.sessions[n] for n in masters if not _has_snapshot(plan, n)}
    if missing:
        steps.start("upload")
        upload(
            plan.bundle, plan.keys, missing,
            directory=f"{STATE}/{plan.token}", bundle=plan.digest, report=report,
        )  # fmt: skip
    steps.start("cluster")
    phases = phases_of(context, plan, _contents(plan))
    settings = Settings(
        cluster.name, tuple(Asked(h.name, h.node_address) for h in cluster.hosts.masters), context.site.runs
    )
    with (
        progress(phases) as emit,
        Engine(transport, targets_of(context), phases, settings, emit=emit) as engine,
        interruptible(engine.interrupt),
    ):
        engine.plan(diffs=False)
        done = engine.apply()
    steps.start("")
    return done


def volumes_on_nodes(context: SiteContext, plan: RestorePlan) -> set[str]:
    """The names of the volumes that are known to have a directory on some node."""
    found = set()
    for host in context.cluster.nodes:
        with suppress(InfraError):
            reply = plan.sessions[host.name].exchange(join(("ls", context.cluster.storage.path)), b"", deadline=20)
            found |= {name.partition("_")[0] for name in reply.stdout.decode("utf-8", "replace").split()}
    return found


def emptied(context: SiteContext, transport: Transport, plan: RestorePlan) -> tuple[str, ...]:
    """Volumes that were restored empty, as `namespace/claim on node`. Raises InfraError if a node does not tell."""
    found = []
    for host in context.cluster.pod_nodes if context.cluster.storage.is_ours else ():
        for path in _emptied_on(context, transport, plan, host.name):
            # local-path names them pvc-<uid>_<namespace>_<claim>; no part contains a `_`.
            _, _, claim = PurePosixPath(path).name.partition("_")
            found.append(f"{claim.replace('_', '/') or path} on {host.name}")
    return tuple(found)


def _emptied_on(context: SiteContext, transport: Transport, plan: RestorePlan, node: str) -> list[str]:
    for _ in attempts(PATIENCE * context.cluster.timeouts.scale, 3):
        try:
            reply = transport.connect(targets_of(context)[node]).exchange(emptied_command(plan.token), b"", deadline=20)
        except InfraError as error:
            problem = error.brief
            continue
        if reply.rc == 0:
            return reply.stdout.decode("utf-8", "replace").splitlines()
        problem = reply.stderr[-300:]
    raise InfraError(
        "etcd is restored, but this node has not reported which of its volumes are empty",
        host=node,
        details=problem,
        remedy=f"Once it responds: mlops-infra backup restore {quote(str(plan.bundle))} --roll-back",
        exit_code=ExitCode.PARTLY,
    )


def _has_snapshot(plan: RestorePlan, master: str) -> bool:
    return any(one.token == plan.token for one in plan.hosts[master].restores)


def phases_of(context: SiteContext, plan: RestorePlan, identity: Mapping[str, bytes]) -> tuple[Phase, ...]:
    """The program of this restore. `identity`: files that make a bare host a master, by path."""
    cluster = context.cluster
    if not plan.encryption:
        # The bundle is from before the setting: the `up` that follows turns it on.
        cluster = cluster.model_copy(
            update={"security": cluster.security.model_copy(update={"encrypt_secrets": False})}
        )
    masters = tuple(
        Master(
            host.name,
            host.node_address,
            host.own_api_server,
            init_yaml(cluster, host),
            identity if host.name in plan.rebuilt else None,
        )
        for host in cluster.hosts.masters
    )
    etcd, snapshot = plan.manifest.etcd, plan.manifest.files[SNAPSHOT]
    restore = Restore(plan.token, masters, str(etcd["version"]), snapshot[1], int(etcd["revision"]), plan.has_moved)
    return restore_phases(cluster, phase_context(context, masters[0].name), restore, plan.rejoined)


def _contents(plan: RestorePlan) -> dict[str, bytes]:
    """The files of the plan for bare masters, by path on the host."""
    prefix, wanted = f"hosts/{plan.manifest.host}", set(plan.files)
    found = extract(
        plan.bundle, plan.keys, lambda name: name.removeprefix(prefix) in wanted and name.startswith(prefix)
    )
    files = {name.removeprefix(prefix): content for name, content in found.items()}
    return files | ({ENCRYPTION_FILE: plan.encryption} if plan.encryption else {})
