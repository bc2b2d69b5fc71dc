"""Builds container images from files, and writes them to the storage directory of docker-registry.

The storage format (`docker/registry/v2`) has blobs by digest, and for each repository a link to each layer, manifest
and tag. Writing it directly needs no running registry and no second copy of a layer.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
import shutil
import stat
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from mlops_infra.common.files import write_atomically
from mlops_infra.mirror.cache import Cache, Recipe, place, sha256_file
from mlops_infra.mirror.programs import compress

__all__ = [
    "BIND_CAPABILITY",
    "Image",
    "Layer",
    "LayerFile",
    "Reference",
    "RegistryStore",
    "blob_digest",
    "files_below",
    "layer_of_files",
    "layer_of_tar",
    "layer_of_tree",
    "split_reference",
]

MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
CONFIG_TYPE = "application/vnd.oci.image.config.v1+json"
LAYER_TYPE = "application/vnd.oci.image.layer.v1.tar+zstd"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# struct vfs_cap_data, revision 2, effective: CAP_NET_BIND_SERVICE (10) permitted.
BIND_CAPABILITY = {"SCHILY.xattr.security.capability": bytes((1, 0, 0, 2, 0, 1 << 2, 0, 0, *(0,) * 12)).decode()}
"""The PAX header of a file after `setcap cap_net_bind_service=+ep`."""


@dataclass(frozen=True, slots=True)
class LayerFile:
    """A file in a layer, with its source or content, and its absolute path in the image."""

    source: Path | bytes
    path: str
    mode: int = 0o755
    link: str = ""
    """The target, if this is a symbolic link."""
    may_bind: bool = False
    """It has the file capability to bind low ports."""


@dataclass(frozen=True, slots=True)
class Layer:
    """A zstd-compressed tarball. `digest` is that of the compressed data, `diff_id` of the tarball, both with
    `sha256:`. `paths` are its files and links, `binding` those with a file capability."""

    blob: Path
    digest: str
    diff_id: str
    size: int
    paths: frozenset[str]
    binding: frozenset[str]


@dataclass(frozen=True, slots=True)
class Image:
    reference: str
    layers: tuple[Layer, ...]
    entrypoint: tuple[str, ...] = ()
    user: str = ""
    cmd: tuple[str, ...] = ()
    workdir: str = ""
    volumes: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    """The variables beside PATH, as `NAME=value`."""
    stop_signal: str = ""

    def config(self) -> bytes:
        settings = {
            "Env": [PATH, *self.env],
            "Entrypoint": self.entrypoint,
            "Cmd": self.cmd,
            "User": self.user,
            "WorkingDir": self.workdir,
            "Volumes": {path: {} for path in self.volumes},
            "StopSignal": self.stop_signal,
        }
        document = {
            "architecture": "amd64",
            "os": "linux",
            "created": "1970-01-01T00:00:00Z",
            "config": {name: value for name, value in settings.items() if value},
            "rootfs": {"type": "layers", "diff_ids": [layer.diff_id for layer in self.layers]},
            # Without it buildah cannot build on the image.
            "history": [{"created": "1970-01-01T00:00:00Z"} for _ in self.layers],
        }
        return json.dumps(document, sort_keys=True).encode()

    def manifest(self) -> bytes:
        config = self.config()
        document = {
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": {"mediaType": CONFIG_TYPE, "digest": blob_digest(config), "size": len(config)},
            "layers": [{"mediaType": LAYER_TYPE, "digest": one.digest, "size": one.size} for one in self.layers],
        }
        return json.dumps(document, sort_keys=True).encode()


@dataclass(frozen=True, slots=True)
class Reference:
    registry: str
    name: str
    tag: str

    @property
    def repository(self) -> str:
        """The repository on the mirror; its path starts with the upstream registry."""
        return f"{self.registry}/{self.name}"


def split_reference(text: str) -> Reference:
    """Splits e.g. `registry.k8s.io/coredns/coredns:v1.11.3`. Raises MirrorError for names without a registry."""
    path, _, tag = text.rpartition(":")
    registry, _, name = path.partition("/")
    if not name or "." not in registry or "/" in tag:
        raise ValueError(f"{text!r} is not registry/name:tag")
    return Reference(registry, name, tag)


def blob_digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def _content_digest(source: Path | bytes) -> str:
    return blob_digest(source) if isinstance(source, bytes) else sha256_file(source)


def files_below(root: Path, at: str = "") -> Iterable[LayerFile]:
    """The files and links of a directory, for the path `at` in an image."""
    for folder, names, leaves in os.walk(root):
        for name in sorted([*leaves, *(one for one in names if Path(folder, one).is_symlink())]):
            path = Path(folder, name)
            inside = f"{at}/{path.relative_to(root)}"
            if path.is_symlink():
                yield LayerFile(path, inside, link=str(path.readlink()))
            elif path.is_file():
                yield LayerFile(path, inside, stat.S_IMODE(path.stat().st_mode))


def layer_of_files(files: Iterable[LayerFile], cache: Cache, name: str) -> Layer:
    """A layer of files, owned by root and dated 1970, so that the same files have the same digest."""
    wanted = sorted(files, key=lambda each: each.path)
    described = [[one.path, one.mode, one.may_bind, one.link or _content_digest(one.source)] for one in wanted]

    def fill(tar: tarfile.TarFile) -> None:
        for parent in sorted({str(parent) for one in wanted for parent in Path(one.path).parents} - {"/"}):
            entry = tarfile.TarInfo(parent.lstrip("/") + "/")
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            tar.addfile(entry)
        for one in wanted:
            entry = tarfile.TarInfo(one.path.lstrip("/"))
            entry.mode = one.mode
            if one.link:
                entry.type, entry.linkname = tarfile.SYMTYPE, one.link
                tar.addfile(entry)
                continue
            if one.may_bind:
                entry.pax_headers = BIND_CAPABILITY
            with io.BytesIO(one.source) if isinstance(one.source, bytes) else one.source.open("rb") as file:
                entry.size = file.seek(0, os.SEEK_END)
                file.seek(0)
                tar.addfile(entry, file)

    def write(plain: Path) -> None:
        with tarfile.open(plain, "w", format=tarfile.PAX_FORMAT) as tar:
            fill(tar)

    return _layer(cache, name, {"kind": "layer", "files": described}, write)


def layer_of_tar(tar: Path, cache: Cache, name: str) -> Layer:
    """A layer from an existing tarball, with all its attributes (created with --xattrs if it has capabilities)."""
    return _layer(cache, name, {"kind": "layer", "tar": sha256_file(tar)}, lambda plain: shutil.copyfile(tar, plain))


def layer_of_tree(
    fill: Callable[[Path], None], recipe: Recipe, cache: Cache, name: str, modes: Mapping[str, int] | None = None
) -> Layer:
    """A layer of all that `fill` writes into an empty directory, also of empty directories.

    The cache finds it by `recipe`, so a second build neither calls `fill` nor reads thousands of files. Each entry has
    the mode 755 or 644, whatever the umask is, unless `modes` has another for its absolute path.
    """
    special = dict(modes or {})

    def normalized(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.mode = special.get(f"/{entry.name}", 0o755 if entry.mode & stat.S_IXUSR else 0o644)
        entry.mtime = entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        return entry

    def write(plain: Path) -> None:
        with tempfile.TemporaryDirectory(dir=plain.parent) as root:
            fill(Path(root))
            with tarfile.open(plain, "w", format=tarfile.PAX_FORMAT) as tar:
                for path in sorted(Path(root).iterdir()):
                    tar.add(path, path.name, filter=normalized)

    return _layer(cache, name, {"kind": "layer", "tree": recipe, "modes": special}, write)


def _layer(cache: Cache, name: str, recipe: dict[str, Any], write: Callable[[Path], object]) -> Layer:
    def make(into: Path) -> None:
        plain = into / "layer.tar"
        write(plain)
        compress(plain, into / "blob")
        with tarfile.open(plain) as tar:
            entries = [entry for entry in tar if not entry.isdir()]
        made = {
            "digest": sha256_file(into / "blob"),
            "diff_id": sha256_file(plain),
            "paths": [f"/{entry.name}" for entry in entries],
            "binding": [f"/{entry.name}" for entry in entries if BIND_CAPABILITY.keys() <= entry.pax_headers.keys()],
        }
        plain.unlink()
        (into / "layer.json").write_text(json.dumps(made))

    home = cache.product(f"layer-{name}", {**recipe, "type": LAYER_TYPE, "form": 2}, make)
    made = json.loads((home / "layer.json").read_text())
    blob = home / "blob"
    digests = f"sha256:{made['digest']}", f"sha256:{made['diff_id']}"
    return Layer(blob, *digests, blob.stat().st_size, frozenset(made["paths"]), frozenset(made["binding"]))


@dataclass(frozen=True, slots=True)
class RegistryStore:
    """The storage directory of docker-registry."""

    root: Path

    @property
    def _base(self) -> Path:
        return self.root / "docker" / "registry" / "v2"

    def has(self, reference: str) -> bool:
        return self._tag(split_reference(reference)).joinpath("current", "link").exists()

    def put(self, image: Image) -> str:
        """Stores an image with its upstream name and returns the digest of its manifest."""
        where = split_reference(image.reference)
        for layer in image.layers:
            self.put_blob(where.repository, layer.digest, layer.blob)
        config = image.config()
        self.put_bytes(where.repository, config)
        return self.put_manifest(where, image.manifest())

    def put_blob(self, repository: str, digest: str, file: Path) -> None:
        target = self._blob(digest)
        if not target.exists():
            place(file, target)
        self._link(repository, "_layers", digest)

    def put_bytes(self, repository: str, content: bytes) -> str:
        digest = self._store(content)
        self._link(repository, "_layers", digest)
        return digest

    def put_revision(self, repository: str, manifest: bytes) -> str:
        """Stores a manifest without a tag, to which an index refers."""
        digest = self._store(manifest)
        self._link(repository, "_manifests/revisions", digest)
        return digest

    def put_manifest(self, where: Reference, manifest: bytes) -> str:
        """Stores a manifest and sets its tag, which must be the last step: the image is then complete."""
        digest = self.put_revision(where.repository, manifest)
        tag = self._tag(where)
        algorithm, value = digest.split(":")
        _write_link(tag / "index" / algorithm / value / "link", digest)
        _write_link(tag / "current" / "link", digest)
        return digest

    def untag(self, reference: str) -> None:
        """Removes the name of an image, if the store has it. Its blobs stay, since other images may share them."""
        shutil.rmtree(self._tag(split_reference(reference)), ignore_errors=True)

    def references(self) -> tuple[str, ...]:
        """The sorted references of all images, `registry/name:tag`."""
        repositories = self._base / "repositories"
        found = []
        for link in repositories.glob("**/_manifests/tags/*/current/link"):
            tag = link.parent.parent
            found.append(f"{tag.parent.parent.parent.relative_to(repositories)}:{tag.name}")
        return tuple(sorted(found))

    def _tag(self, where: Reference) -> Path:
        return self._base / "repositories" / where.repository / "_manifests" / "tags" / where.tag

    def _blob(self, digest: str) -> Path:
        algorithm, value = digest.split(":")
        return self._base / "blobs" / algorithm / value[:2] / value / "data"

    def _store(self, content: bytes) -> str:
        digest = blob_digest(content)
        target = self._blob(digest)
        if not target.exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            write_atomically(target, content)
        return digest

    def _link(self, repository: str, kind: str, digest: str) -> None:
        algorithm, value = digest.split(":")
        _write_link(self._base / "repositories" / repository / kind / algorithm / value / "link", digest)


def _write_link(path: Path, digest: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, digest.encode())
