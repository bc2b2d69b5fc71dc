"""Whether the masters can read the Secrets of a bundle after a restore."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import ENCRYPTION_FILE, ENCRYPTION_FLAG, Cluster
from mlops_infra.phases.kubeadm.manifests import manifest_probe, read_manifest
from mlops_infra.transport import Session

__all__ = ["ENCRYPTION_PATHS", "key_for_restore", "keys_on"]

_API_SERVER = manifest_probe("kube-apiserver").path
ENCRYPTION_PATHS = (_API_SERVER, ENCRYPTION_FILE)
"""The files of a bundle's master that tell how its Secrets are encrypted."""


def keys_on(masters: Mapping[str, Session]) -> dict[str, bytes]:
    """The file of `security.encrypt_secrets` by master; empty where there is none."""
    command = f"cat {ENCRYPTION_FILE} 2>/dev/null || :"
    return {name: session.exchange(command, b"", deadline=20).stdout for name, session in masters.items()}


def key_for_restore(
    cluster: Cluster, bundled: Mapping[str, bytes], kept: Callable[[], Mapping[str, bytes]], *, rebuilds: bool
) -> bytes:
    """The file of `security.encrypt_secrets` for bare masters; empty if there is none yet.

    `bundled`: the bundle's `ENCRYPTION_PATHS`. `kept`: as `keys_on`, of the masters that stay as they are. `rebuilds`:
    there are bare ones, whose flags come from cluster.yaml. Raises InfraError if a master could not read the Secrets.
    """
    flags = read_manifest(bundled.get(_API_SERVER, b"").decode("utf-8", "replace")).flags
    path = next(iter(flags.get(ENCRYPTION_FLAG, ())), "")
    wanted = ENCRYPTION_FILE if cluster.encrypts_secrets else cluster.kubeadm.api_server_args.get(ENCRYPTION_FLAG)
    if path and rebuilds and path != wanted:
        setting = f"kubeadm: {{api_server_args: {{{ENCRYPTION_FLAG}: {path}}}}}"
        if path == ENCRYPTION_FILE and not cluster.is_adopted:
            setting = "security: {encrypt_secrets: true}"
        raise InfraError(
            "nothing was restored: the bare masters could not read the Secrets of the bundle",
            cause=f"They are encrypted with {path}, which cluster.yaml does not name.",
            remedy=f"Add `{setting}` to cluster.yaml.",
        )
    if ENCRYPTION_FILE not in (path, wanted):
        return b""
    needed, there = bundled.get(ENCRYPTION_FILE, b"") if path == ENCRYPTION_FILE else b"", kept()
    if lacking := [name for name, file in there.items() if not _secrets(needed) <= _secrets(file)]:
        raise InfraError(
            f"nothing was restored: {', '.join(lacking)} could not read the Secrets of the bundle",
            cause=f"{ENCRYPTION_FILE} there lacks the key with which they are encrypted.",
            remedy="If other masters have that key: mlops-infra up. Otherwise restore to bare hosts.",
        )
    # Masters that stay may encrypt already, although the bundle is from before that.
    return next(filter(None, there.values()), bundled.get(ENCRYPTION_FILE, b""))


def _secrets(file: bytes) -> set[bytes]:
    return set(re.findall(rb"secret: *[\"']?([\w+/=]+)", file))
