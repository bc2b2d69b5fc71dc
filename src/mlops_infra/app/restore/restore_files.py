"""Which files of a bundle a bare master gets. Anyone who has the public key can make a bundle, so paths are checked."""

from __future__ import annotations

from pathlib import PurePosixPath

from mlops_infra.app.backup.bundle import Manifest
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.etcd_snapshot import MASTER_PATHS

__all__ = ["master_files"]

_PKI = "/etc/kubernetes/pki/"
_AUTHORITIES = ("ca", "sa", "front-proxy-ca", "etcd/ca")
"""kubeadm's certificate authorities and the key pair of service accounts: the same on all masters. Each master gets new
certificates of its own."""
_PER_HOST = frozenset({"manifests", "tmp", "patches"})
"""Directories in /etc/kubernetes with files of one host."""


def master_files(manifest: Manifest, cluster: Cluster) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Paths on the host that a bare master gets from the bundle; and paths that neither the bundle nor `up` writes.

    It gets the certificate authorities, other shared files in /etc/kubernetes, and the files that
    `kubeadm.api_server_args` names. Raises InfraError where an authority is missing.
    """
    prefix = f"hosts/{manifest.host}"
    paths = [name.removeprefix(prefix) for name in sorted(manifest.files) if name.startswith(f"{prefix}/")]
    named = {value for value in cluster.kubeadm.api_server_args.values() if value.startswith("/")}
    wanted = tuple(path for path in paths if _is_plain(path) and (path in named or _is_shared(path)))
    missing = [name for name in _AUTHORITIES if not any(path.startswith(f"{_PKI}{name}.") for path in wanted)]
    if missing:
        raise InfraError(
            f"the bundle lacks {', '.join(missing)} of {_PKI}: no master can be built from it",
            cause="The cluster has an external CA, whose keys are stored elsewhere.",
            remedy="Copy them to the masters, then run the restore again.",
        )
    others = (path for path in paths if path not in wanted)
    return wanted, tuple(path for path in others if not (_is_plain(path) and path.startswith(MASTER_PATHS)))


def _is_plain(path: str) -> bool:
    return str(PurePosixPath(path)) == path and ".." not in PurePosixPath(path).parts


def _is_shared(path: str) -> bool:
    if path.startswith(_PKI):
        return path.removeprefix(_PKI) in {f"{name}.{kind}" for name in _AUTHORITIES for kind in ("crt", "key", "pub")}
    pure = PurePosixPath(path)
    return path.startswith("/etc/kubernetes/") and pure.suffix != ".conf" and pure.parts[3] not in _PER_HOST
