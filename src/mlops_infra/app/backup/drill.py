"""`backup drill`: restores a bundle into a temporary etcd and API server, and compares the result with the bundle."""

from __future__ import annotations

import hashlib
import re
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from mlops_infra.app.backup.bundle import KEYS, SNAPSHOT, Manifest, extract, identity_of, verify
from mlops_infra.app.backup.create import StepTimer
from mlops_infra.app.backup.object_files import parse_dump
from mlops_infra.app.backup.upload import upload
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import targets
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.operations.etcd_snapshot import SnapshotReader
from mlops_infra.operations.packed import tar_of, unpacked
from mlops_infra.render import render
from mlops_infra.transport import Transport
from mlops_infra.transport.errors import explain, oversized_answer
from mlops_infra.transport.session import ANSWER_LIMIT

__all__ = ["DrillResult", "KindCount", "expected_counts", "run_drill"]

DEADLINE = 1800.0
DRILL_COMMAND = (
    'umask 077; read -r dir; mkdir -p "$dir" && tar -C "$dir" -xf - || exit 1; exec sh "$dir/run.sh" "$dir" </dev/null'
)
# Kinds that can be counted by their keys: one prefix, one key for each object.
_COUNTED: Mapping[str, str] = {
    "namespaces": "Namespace", "configmaps": "ConfigMap", "secrets": "Secret", "serviceaccounts": "ServiceAccount",
    "pods": "Pod", "deployments": "Deployment", "daemonsets": "DaemonSet", "statefulsets": "StatefulSet",
    "persistentvolumes": "PersistentVolume", "persistentvolumeclaims": "PersistentVolumeClaim", "jobs": "Job",
    "cronjobs": "CronJob", "ingress": "Ingress", "minions": "Node",
    "apiextensions.k8s.io/customresourcedefinitions": "CustomResourceDefinition",
    "clusterroles": "ClusterRole", "rolebindings": "RoleBinding",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class KindCount:
    """How many objects of a kind the bundle has, and how many the restored API listed."""

    kind: str
    expected: int
    found: int

    @property
    def ok(self) -> bool:
        # An API server creates some objects when it starts.
        return self.found >= self.expected


@dataclass(frozen=True, slots=True)
class DrillResult:
    """The result of a drill. `age`: seconds since the snapshot; a restore would lose the changes of this time."""

    bundle: Path
    manifest: Manifest
    host: str
    keys_same: bool
    keys: int
    objects: int
    kinds: tuple[KindCount, ...]
    failed: tuple[str, ...]
    age: float
    seconds: Mapping[str, float]
    total: float

    @property
    def ok(self) -> bool:
        return self.keys_same and not self.failed and all(k.ok for k in self.kinds)

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.DONE if self.ok else ExitCode.CHANGES


def run_drill(
    context: SiteContext,
    transport: Transport,
    path: Path,
    keys: Sequence[Any],
    steps: StepTimer,
    *,
    on: str | None = None,
    now: datetime | None = None,
) -> DrillResult:
    """Runs on the last master, or on `on`. Does not affect running components, and removes all its files.

    Raises BundleError for a damaged bundle, InfraError where the restore fails: then the bundle is no backup.
    """
    cluster, started = context.cluster, time.monotonic()
    masters = [h.name for h in cluster.hosts.masters]
    if on is not None and on not in masters:
        raise UsageError(f"there is no master {on}", remedy=f"There are {', '.join(masters)}: drills use their images.")
    host = on or masters[-1]
    with ended_by_sigterm():
        steps.start("verify")
        manifest = verify(path, keys, identity_of(cluster, context.site))
        listed = extract(path, keys, lambda name: name == KEYS or name.startswith("hosts/"))
        steps.start("upload")
        session = transport.connect(targets(cluster, context.site.config.parent)[host])
        directory = f"/var/lib/mlops-infra/drill.{hashlib.sha256(str(started).encode()).hexdigest()[:12]}"
        try:
            upload(path, keys, {host: session}, directory=directory, bundle="drill", commit=_COMMIT_COMMAND)
            packed = bytearray()

            def keep(data: bytes) -> None:
                if len(packed) + len(data) > ANSWER_LIMIT:
                    raise oversized_answer(host, ANSWER_LIMIT)
                packed.extend(data)

            reader = SnapshotReader(host, steps.start, keep, _failure)
            payload = _payload(listed, manifest, directory)
            reply = session.exchange(DRILL_COMMAND, payload, deadline=DEADLINE, sink=reader.give)
            if reply.rc != 0:
                raise explain(reply, host) or _failure(host, "", reply.stderr[-600:])
        except BaseException:
            with suppress(InfraError, OSError):  # the next drill on this host removes them
                session.exchange(_REMOVE_COMMAND, f"{directory}\n".encode(), deadline=20)
            raise
        steps.start("compare")
        try:
            dump = parse_dump(unpacked(bytes(packed)).decode("utf-8"))
        except (OSError, EOFError, UnicodeDecodeError) as error:
            raise _failure(host, "", f"its list of objects cannot be read: {error}") from error
        steps.start("")
    found = Counter(one.reference.kind for one in dump.objects)
    expected = expected_counts(listed.get(KEYS, b""))
    return DrillResult(
        path, manifest, host, reader.notes.get("keys_sha256") == manifest.etcd["keys_sha256"],
        int(reader.notes.get("keys", 0)), len(dump.objects),
        tuple(KindCount(kind, count, found[kind]) for kind, count in sorted(expected.items())),
        dump.failed, ((now or datetime.now(UTC)) - manifest.created_at).total_seconds(), dict(steps.seconds),
        round(time.monotonic() - started, 1),
    )  # fmt: skip


_COMMIT_COMMAND = (
    'read -r dir sum bundle; cd "$dir" || exit 1; '
    '[ "$(sha256sum snapshot.part | cut -d " " -f 1)" = "$sum" ] || exit 3; '
    "mv -f snapshot.part snapshot.db"
)
_REMOVE_COMMAND = 'read -r dir; case $dir in /var/lib/mlops-infra/drill.*) rm -rf "$dir" ;; esac'


def expected_counts(keys: bytes) -> dict[str, int]:
    """Number of objects by kind, from the keys of a bundle; only for the kinds in `_COUNTED`."""
    lines = keys.decode("utf-8", "replace").splitlines()
    return Counter(kind for line in lines for key, kind in _COUNTED.items() if line.startswith(f"/registry/{key}/"))


def _payload(listed: Mapping[str, bytes], manifest: Manifest, directory: str) -> bytes:
    """Input of `DRILL_COMMAND`: the directory, then a tar with the script and the encryption configuration."""
    api = next((c.decode() for n, c in listed.items() if n.endswith("/manifests/kube-apiserver.yaml")), "")
    services = re.search(r"--service-cluster-ip-range=(\S+)", api)
    encryption = re.search(r"--encryption-provider-config=(\S+)", api)
    script = render(
        "backup/drill.sh.j2",
        etcd_image="",
        sha256=manifest.files[SNAPSHOT][1],
        services=services[1] if services else "10.96.0.0/12",
    )
    files = {"run.sh": script.encode()}
    if encryption is not None:
        content = next((c for n, c in listed.items() if n.endswith(encryption[1])), None)
        if content is not None:
            files["encryption.yaml"] = content
    return f"{directory}\n".encode() + tar_of(files)


_FAILURES: Mapping[str, tuple[str, str, str]] = {
    "busy": ("another drill is running there", "Another user or a timer started it.", "Wait until it has finished."),
    "space": (
        "there is too little space for a drill",
        "Its disk is nearly full.",
        "mlops-infra backup drill --on MASTER",
    ),
    "memory": (
        "there is too little memory for a drill",
        "A drill must not take memory from running components.",
        "mlops-infra backup drill --on MASTER   with another master, or try again later",
    ),
    "no-images": ("no drill can run there", "It has no control plane.", "mlops-infra backup drill --on MASTER"),
    "no-etcdutl": ("the image with etcdutl cannot be pulled", "", "Add the image to your mirror."),
    "differs": ("the uploaded snapshot is damaged", "Its disk or memory is faulty.", "mlops-infra hosts exec -- dmesg"),
    "no-restore": (
        "this bundle cannot be restored",
        "Its snapshot is damaged, or the host has another version of etcd.",
        "mlops-infra backup etcd   then run the drill with the new bundle",
    ),
    "no-api": (
        "no API server starts with the restored data",
        "The data, or its encryption at rest, is of another version of Kubernetes.",
        "mlops-infra backup show   prints the version of the bundle",
    ),
}


def _failure(host: str, kind: str, text: str) -> InfraError:
    brief, cause, remedy = _FAILURES.get(
        kind, ("the drill failed there", "Its script stopped early.", "mlops-infra backup drill")
    )
    return InfraError(brief, host=host, details=text, cause=cause, remedy=remedy)
