"""`backup resources`: saves all Kubernetes objects as encrypted files; `put-back` applies some or all of them."""

from __future__ import annotations

import difflib
import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from mlops_infra import __version__
from mlops_infra.app.backup.bundle import BundleError, Identity, extract, identity_of
from mlops_infra.app.backup.create import publish
from mlops_infra.app.backup.encrypt import Encryptor
from mlops_infra.app.backup.object_files import Dump, ObjectReference, SavedObject, parse_dump, path_of, yaml_of
from mlops_infra.app.backup.shared_key import shared_recipients
from mlops_infra.app.backup.store import OBJECTS, directory_of, staged
from mlops_infra.app.masters import on_first_master
from mlops_infra.app.site.backup_keys import ensure_key
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import ask_masters
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND
from mlops_infra.operations.packed import tar_of, unpacked
from mlops_infra.render import render
from mlops_infra.transport import Session, Transport
from mlops_infra.transport.errors import explain

__all__ = ["Difference", "SaveResult", "Selection", "differences", "put_back", "read_objects", "save", "write_tree"]

_DEADLINE = 900.0
_MANIFEST = "manifest.json"
APPLY_COMMAND = 'umask 077; read -r server verb; exec kubectl --kubeconfig /etc/kubernetes/admin.conf --server "$server" "$verb" --field-manager=mlops-infra-restore -f -'  # noqa: E501
"""Input: a line with the URL of the API server and `create` or `replace`, then objects as JSON."""


@dataclass(frozen=True, slots=True)
class SaveResult:
    """The saved file. `counts`: objects by kind; `failed`: kinds that could not be listed."""

    path: Path
    size: int
    objects: int
    derived: int
    counts: Mapping[str, int]
    failed: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Selection:
    """Which objects to put back: all, these namespaces, or these objects (`ns/Kind/name` or `Kind/name`)."""

    namespaces: frozenset[str] = frozenset()
    objects: frozenset[str] = frozenset()

    def takes(self, one: SavedObject) -> bool:
        ref = one.reference
        if not self.namespaces and not self.objects:
            return not one.derived
        if str(ref) in self.objects or self._short(ref) in self.objects:
            return True
        inside = ref.namespace in self.namespaces or (ref.kind == "Namespace" and ref.name in self.namespaces)
        return inside and not one.derived

    @staticmethod
    def _short(ref: ObjectReference) -> str:
        return f"{ref.namespace + '/' if ref.namespace else ''}{ref.kind}/{ref.name}"


@dataclass(frozen=True, slots=True)
class Difference:
    """An object that differs from the saved one. `lines`: output of `diff -u`, without values of Secrets."""

    kept: SavedObject
    missing: bool
    lines: tuple[str, ...] = field(repr=False)


def save(context: SiteContext, transport: Transport, *, tree: Path | None = None) -> SaveResult:
    """Saves all objects in an encrypted file, through the first master that responds.

    `tree`: a directory that also gets the files, unencrypted and without Secrets. Raises InfraError.
    """
    cluster, site = context.cluster, context.site
    host, _, dump = fetch(context, transport)
    ensure_key(site)
    directory = directory_of(cluster, site)
    when = datetime.now(UTC)
    with staged(directory) as part:
        with Encryptor(part, shared_recipients(context, transport, ask_masters(context, transport))) as encryptor:
            encryptor.write(_packed(dump, cluster.name, host.name, when))
            encryptor.finish()
        path = publish(part, directory, Identity(cluster.name, dump.ca_sha256), when, OBJECTS)
    if tree is not None:
        write_tree(dump.objects, tree)
    counts = Counter(one.reference.kind for one in dump.objects)
    derived = sum(one.derived for one in dump.objects)
    return SaveResult(path, path.stat().st_size, len(dump.objects) - derived, derived, counts, dump.failed)


def fetch(context: SiteContext, transport: Transport) -> tuple[Host, Session, Dump]:
    """The present objects. Raises UnreachableError when no API server responds."""

    def ask(host: Host, session: Session) -> tuple[Host, Session, Dump]:
        script = render("backup/objects.sh.j2", server=host.own_api_server).encode()
        reply = session.exchange(SCRIPT_COMMAND, script, deadline=_DEADLINE)
        if reply.rc != 0:
            raise UnreachableError("its API server does not respond" if reply.rc == 4 else reply.stderr[-200:])
        try:
            return host, session, parse_dump(unpacked(reply.stdout).decode("utf-8"))
        except (InfraError, OSError, EOFError) as error:
            raise UnreachableError(getattr(error, "brief", "its output is incomplete")) from error

    failure = UnreachableError(
        "no API server could list the objects",
        cause="The control plane is down, or its masters cannot be reached.",
        remedy="mlops-infra status   (`backup etcd` works without the API)",
    )
    return on_first_master(context, transport, ask, failure)


def _packed(dump: Dump, cluster: str, host: str, now: datetime) -> bytes:
    """A tar with a manifest and one file for each object."""
    manifest = {
        "format": 1,
        "kind": "mlops-infra objects",
        "tool": f"mlops-infra {__version__}",
        "created": now.strftime("%Y-%m-%dT%H:%M:%SZ"),
        "cluster": {"name": cluster, "ca_sha256": dump.ca_sha256},
        "host": host,
        "objects": [{**asdict(one.reference), "derived": one.derived, "path": path_of(one)} for one in dump.objects],
        "failed": list(dump.failed),
    }
    files = {path_of(one): yaml_of(one) for one in dump.objects}
    return tar_of({_MANIFEST: json.dumps(manifest).encode(), **files}, mtime=int(now.timestamp()))


def write_tree(objects: Iterable[SavedObject], directory: Path) -> None:
    """Writes the files for `kubectl apply -R -f DIRECTORY/objects`, without Secrets, which are only stored encrypted.

    Raises UsageError when the directory is not empty, InfraError when it cannot be written.
    """
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise UsageError(f"{directory} is not empty", remedy="Use a directory that does not exist yet.")
    try:
        for one in objects:
            if one.reference.kind != "Secret":
                target = directory / path_of(one)
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_bytes(yaml_of(one))
    except OSError as error:
        raise InfraError(f"{directory} cannot be written: {error.strerror}", remedy="Free some space there.") from error


def read_objects(path: Path, identities: Sequence[Any], context: SiteContext | None) -> tuple[SavedObject, ...]:
    """Reads a file of `save`. Raises BundleError where it is damaged or of another cluster."""
    from mlops_infra.render import parse_documents

    found = extract(path, identities, lambda name: True)
    try:
        manifest = json.loads(found[_MANIFEST])
        if manifest["kind"] != "mlops-infra objects" or manifest["format"] != 1:
            raise KeyError("kind")
        entries = [(ObjectReference(e["namespace"], e["group"], e["kind"], e["name"]), e) for e in manifest["objects"]]
        cluster = Identity(manifest["cluster"]["name"], manifest["cluster"]["ca_sha256"])
    except (KeyError, ValueError, TypeError) as error:
        raise BundleError(
            f"{path} was not created by `backup resources`",
            cause="It may be a bundle of `backup etcd`.",
            remedy=f"Use a file that ends in {OBJECTS}. Bundles of `backup etcd` are for `mlops-infra backup restore`.",
        ) from error
    mine = identity_of(context.cluster, context.site) if context is not None else None
    if mine is not None and (cluster.name != mine.name or mine.ca_sha256 not in (None, cluster.ca_sha256)):
        raise BundleError(
            f"{path} is of another cluster: {cluster.name}",
            cause="Its name or its CA differs.",
            remedy="To use its objects all the same: --any-cluster",
        )
    return tuple(
        SavedObject(ref, parse_documents(found[e["path"]].decode())[0], bool(e["derived"])) for ref, e in entries
    )


def differences(kept: Iterable[SavedObject], now: Iterable[SavedObject]) -> tuple[Difference, ...]:
    """Saved objects that are missing or differ now. Objects that were created later are ignored."""
    there = {one.reference: one for one in now}
    found = []
    for one in kept:
        live = there.get(one.reference)
        before, after = _shown(live) if live else [], _shown(one)
        if live is None or _plain(live) != _plain(one):
            lines = list(difflib.unified_diff(before, after, "now", "saved", lineterm="", n=2))[2:]
            found.append(Difference(one, live is None, tuple(lines)))
    return tuple(found)


def _plain(one: SavedObject) -> Any:
    return json.loads(json.dumps(one.content, default=str))


def _shown(one: SavedObject) -> list[str]:
    """The object as YAML lines. Values of Secrets are replaced by their length."""
    content = dict(one.content)
    if one.reference.kind == "Secret":
        for part in ("data", "stringData"):
            if isinstance(content.get(part), Mapping):
                content[part] = {key: f"({len(str(value))} characters)" for key, value in content[part].items()}
    return yaml_of(SavedObject(one.reference, content)).decode().splitlines()


def put_back(
    context: SiteContext, transport: Transport, found: Sequence[Difference], report: Callable[[str], None]
) -> tuple[Difference, ...]:
    """Creates missing objects and replaces others, types and namespaces first. Returns what still differs.

    Raises InfraError with the output of the API server when no object could be written.
    """
    host, session, _ = fetch(context, transport)
    errors: list[str] = []
    for number in (0, 1, 2):
        for verb, missing in (("create", True), ("replace", False)):
            chosen = [d.kept for d in found if d.missing is missing and _stage(d.kept) == number]
            if not chosen:
                continue
            report(f"{verb} {len(chosen)}")
            documents = "\n".join(json.dumps(one.content, default=str) for one in chosen)
            stdin = f"{host.own_api_server} {verb}\n{documents}\n".encode()
            reply = session.exchange(APPLY_COMMAND, stdin, deadline=_DEADLINE)
            if reply.rc != 0:
                errors.append(reply.stderr[-1500:])
                if explained := explain(reply, host.name):
                    raise explained
    left = differences([d.kept for d in found], fetch(context, transport)[2].objects)
    if left and len(left) == len(found):
        raise InfraError(
            "no object could be put back",
            host=host.name,
            details="\n".join(errors),
            cause="The API server refuses the saved objects.",
            remedy="See its messages above. Edit files of `backup resources --tree DIR`, and apply them with kubectl.",
        )
    return left


def _stage(one: SavedObject) -> int:
    path = path_of(one)
    return 0 if "/0-types/" in path else 1 if "/1-cluster/" in path else 2
