"""Restores cluster.yaml and the files of the workstation from a bundle and a private key."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from mlops_infra.app.backup.bundle import Manifest, extract, verify
from mlops_infra.app.restore.bundled_values import bundled_values, value_files
from mlops_infra.app.site.backup_keys import key_path, note_copy, write_new
from mlops_infra.app.site.record import digest_of, secrets_in
from mlops_infra.app.site.running_values import note_values
from mlops_infra.app.site.secrets import keep
from mlops_infra.core import Secret
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.site import Site
from mlops_infra.phases.record_probes import RECIPIENT, SECRETS

__all__ = ["Recovered", "is_config_of", "recover_generated", "recover_site"]


@dataclass(frozen=True, slots=True)
class Recovered:
    """`files`: in the order in which they were written."""

    cluster: str
    files: tuple[Path, ...]


def recover_site(bundle: Path, key_files: Sequence[Path], identities: Sequence[Any], site: Site) -> Recovered:
    """Writes cluster.yaml, the files that it names, secrets, known host keys and the private key.

    Never replaces a file. Raises UsageError where there is a cluster.yaml, BundleError, InfraError.
    """
    if site.config.exists():
        raise UsageError(
            f"{site.config} exists already: only a missing one is restored from a bundle",
            remedy="Run the command in an empty directory.",
        )
    manifest = verify(bundle, identities)
    found = extract(bundle, identities, lambda name: name.startswith("cluster/") or name in value_files(manifest))
    if "cluster/cluster.yaml" not in found:
        raise InfraError(
            f"{bundle} has no cluster.yaml",
            cause="A master created it before it had a copy of the configuration.",
            remedy="Write cluster.yaml with `mlops-infra init`, then restore.",
        )
    site.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    written = []
    for name, content in sorted(found.items(), key=lambda item: item[0] == "cluster/cluster.yaml"):
        target = _target(name, site) if name.startswith("cluster/") else None
        if target is not None and not target.exists():
            target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            _write(target, content)
            written.append(target)
    note_values(site, bundled_values(manifest, found, ""))
    own = key_path(site)
    if key_files and not own.exists():
        _write(own, key_files[0].read_bytes())
        note_copy(site, key_files[0])
        written.append(own)
    return Recovered(manifest.cluster.name, tuple(written))


def recover_generated(bundle: Path, identities: Sequence[Any], manifest: Manifest, site: Site) -> dict[str, Secret]:
    """Gives this workstation the generated secrets and the platform's public backup key, where it lacks them: the
    masters that had them may be lost. Returns the bundle's secrets by their names."""
    secrets, recipient = (f"hosts/{manifest.host}{one.path}" for one in (SECRETS, RECIPIENT))
    found = extract(bundle, identities, lambda name: name in (secrets, recipient))
    bundled = secrets_in(found.get(secrets, b"").decode("utf-8", "replace"))
    texts = {
        site.secrets / name: secret.reveal() + "\n"
        for name, secret in bundled.items()
        if f"cluster/secrets/{name}" in manifest.files and "/" not in name
    }
    texts[site.recipient] = found.get(recipient, b"").decode("utf-8", "replace")
    for path, text in texts.items():
        if text and not path.exists():
            keep(site, path, text)
    return bundled


def is_config_of(manifest: Manifest, site: Site) -> bool:
    """Whether cluster.yaml here is the one in the bundle."""
    _, digest = manifest.files.get("cluster/cluster.yaml", (0, ""))
    return digest in (hashlib.sha256(site.config.read_bytes()).hexdigest(), digest_of(site.config.read_text("utf-8")))


def _target(name: str, site: Site) -> Path | None:
    """The local path of a file of the bundle; None for files that do not belong here."""
    parts = PurePosixPath(name).parts[1:]
    if ".." in parts or not parts:
        return None
    match parts:
        case ("cluster.yaml",):
            return site.config
        case ("overlay.yaml",):
            return site.overlay if site.lab else None
        case ("known_hosts",):
            return site.known_hosts
        case ("secrets", secret):
            return site.secrets / secret
        case ("files", *rest):
            return site.config.parent.joinpath(*rest)
    return None


def _write(target: Path, content: bytes) -> None:
    try:
        write_new(target, content)
    except OSError as error:
        raise InfraError(
            f"{target} cannot be written: {error.strerror}", remedy="Free some space, or use another directory."
        ) from error
