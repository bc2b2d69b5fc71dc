"""The index of a repository whose key has expired, verified on this machine and signed again for the hosts."""

from __future__ import annotations

import hashlib
import shutil
from email.utils import format_datetime
from pathlib import Path

from mlops_infra.cache import cache_directory
from mlops_infra.errors import InfraError
from mlops_infra.mirror.apt_repository import SigningKey
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.programs import missing_programs
from mlops_infra.mirror.signatures import SignedText
from mlops_infra.mirror.upstream_apt import SignedRepository
from mlops_infra.resources import LocalIndex

__all__ = ["local_index"]


def local_index(uri: str, key: bytes, fingerprint: str) -> LocalIndex:
    """The index of a flat repository, if its expired `key` signed it in time and is not revoked. Raises InfraError.

    It is stored for this copy of the key, and not fetched again: after the expiry no other index can be valid.
    """

    def make(into: Path) -> None:
        if missing_programs("gpg", "gpg-agent"):
            raise InfraError(
                "`host.accept_expired_keys` needs GnuPG on this machine, to verify the repository's index",
                remedy="Install it: `apt-get install gnupg`, or on a Mac `brew install gnupg`.",
            )
        repository = SignedRepository(uri.rstrip("/"), f"{uri}Release.key", fingerprint)
        _sign(repository.read_index(key, Homes().document), into)

    recipe = {"repository": uri, "fingerprint": fingerprint, "key": hashlib.sha256(key).hexdigest()}
    stored = Cache(cache_directory() / "indexes").product("index", recipe, make)
    return LocalIndex(
        packages=(stored / "Packages").read_bytes(),
        release=(stored / "InRelease").read_bytes(),
        key=(stored / "key.asc").read_bytes(),
    )


def _sign(index: SignedText, into: Path) -> None:
    """Writes the index with a signature by a new key. Its private part is deleted, so it can sign nothing else."""
    packages = index.text.encode()
    release = (
        "Origin: mlops-infra\n"
        f"Date: {format_datetime(index.signed_at, usegmt=True)}\n"
        f"SHA256:\n {hashlib.sha256(packages).hexdigest()} {len(packages)} Packages\n"
    )
    # With today's date a host whose clock is behind would refuse the signature.
    signer = SigningKey(into / "gnupg", at=index.signed_at)
    signer.ensure()
    (into / "Packages").write_bytes(packages)
    (into / "InRelease").write_bytes(signer.clearsign(release.encode()))
    (into / "key.asc").write_bytes(signer.armoured())
    shutil.rmtree(signer.home)
