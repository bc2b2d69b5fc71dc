"""The index of a repository whose key has expired, verified on this machine and signed again for the hosts."""

from __future__ import annotations

import hashlib
from datetime import datetime
from email.utils import format_datetime
from pathlib import Path

from mlops_infra.cache import cache_directory
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.upstream_apt import SignedRepository
from mlops_infra.phases.host.rsa_signatures import sign_with_new_key, verify_clearsigned
from mlops_infra.resources import LocalIndex

__all__ = ["local_index"]


def local_index(uri: str, key: bytes, fingerprint: str) -> LocalIndex:
    """The index of a flat repository, if its expired `key` signed it in time and is not revoked. Raises InfraError.

    It is stored for this copy of the key, and not fetched again: after the expiry no other index can be valid.
    """

    def make(into: Path) -> None:
        repository = SignedRepository(uri.rstrip("/"), f"{uri}Release.key", fingerprint)
        document = Homes().document
        signed = document(f"{repository.root}/InRelease")
        release, signed_at = verify_clearsigned(signed, key, fingerprint, repository.root)
        _sign(repository.read_index(release, document).encode(), signed_at, into)

    recipe = {"repository": uri, "fingerprint": fingerprint, "key": hashlib.sha256(key).hexdigest()}
    stored = Cache(cache_directory() / "indexes").product("index", recipe, make)
    return LocalIndex(
        packages=(stored / "Packages").read_bytes(),
        release=(stored / "InRelease").read_bytes(),
        key=(stored / "key.asc").read_bytes(),
    )


def _sign(packages: bytes, signed_at: datetime, into: Path) -> None:
    """Writes the index with a signature by a new key. Its private part is not kept, so it can sign nothing else."""
    release = (
        "Origin: mlops-infra\n"
        f"Date: {format_datetime(signed_at, usegmt=True)}\n"
        f"SHA256:\n {hashlib.sha256(packages).hexdigest()} {len(packages)} Packages\n"
    )
    # With today's date a host whose clock is behind would refuse the signature.
    signed, key = sign_with_new_key(release, signed_at)
    (into / "Packages").write_bytes(packages)
    (into / "InRelease").write_bytes(signed)
    (into / "key.asc").write_bytes(key)
