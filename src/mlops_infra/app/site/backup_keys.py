"""Keys that open backups: the key pair of the site, created at first use, and the recipients of cluster.yaml."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from mlops_infra.app.site.physical_disks import is_on_another_disk
from mlops_infra.app.site.secrets import keep
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.site import Site

__all__ = [
    "KeyState",
    "ensure_key",
    "export_key",
    "has_spare",
    "identities",
    "key_path",
    "key_state",
    "new_key",
    "note_copy",
    "recipients",
    "write_new",
]


@dataclass(frozen=True, slots=True)
class KeyState:
    """`public` is None where no key exists yet. `exported`: when the key was exported, in UTC. `others`: public keys of
    further recipients. `is_safe`: backups can still be opened if this machine is lost."""

    path: Path
    public: str | None
    exported: str | None
    others: tuple[str, ...]
    is_safe: bool = False


def key_path(site: Site) -> Path:
    """`.mlops-infra/site/backup-key.txt`, in the format of age-keygen."""
    return site.directory / "backup-key.txt"


def _export_record(site: Site) -> Path:
    return site.directory / "backup-key.exported"


def _copies_record(site: Site) -> Path:
    return site.directory / "backup-key.copied"


def copied_keys(site: Site) -> list[str]:
    """The public keys of which this workstation knows that their private key has a second copy."""
    record = _copies_record(site)
    return record.read_text("utf-8", "replace").split() if record.is_file() else []


def note_copy(site: Site, copy: Path | None) -> str:
    """Notes that this workstation's key has a second copy, and returns the public key.

    `copy` is its file, or None if it went to a terminal or a program. A file that would be lost together with the key
    does not count: then nothing is noted, and the result is empty.
    """
    if copy is not None and not (copy.is_file() and is_on_another_disk(copy, key_path(site))):
        return ""
    public = str(identities([key_path(site)])[0].to_public())
    keep(site, _copies_record(site), "".join(f"{key}\n" for key in sorted({*copied_keys(site), public})))
    return public


def has_spare(cluster: Cluster, site: Site, public: str | None) -> bool:
    """Whether this workstation knows of a second copy of a key, or of another key that opens the backups."""
    return public in copied_keys(site) or any(recipient != public for recipient in cluster.backup.recipients)


def key_state(cluster: Cluster, site: Site) -> KeyState:
    """The state of the keys. Creates none."""
    path = key_path(site)
    public = None
    if path.is_file():
        lines = path.read_text("utf-8", "replace").splitlines()
        public = next((ln.partition("public key:")[2].strip() for ln in lines if "public key:" in ln), "")
    exported = _export_record(site).read_text("utf-8").strip() if _export_record(site).is_file() else None
    others = tuple(r for r in cluster.backup.recipients if r != public)
    return KeyState(path, public, exported, others, has_spare(cluster, site, public))


def new_key() -> tuple[str, Secret]:
    """A public and its private key."""
    from pyrage import x25519  # a shared library that only a few commands need

    identity = x25519.Identity.generate()
    return str(identity.to_public()), Secret(str(identity))


def ensure_key(site: Site, pair: tuple[str, Secret] | None = None) -> bool:
    """Stores `pair`, or a new key pair, if this workstation has none. True if it did."""
    path = key_path(site)
    if path.exists():
        return False
    site.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    public, private = pair or new_key()
    text = f"# created: {_now()}\n# public key: {public}\n{private.reveal()}\n"
    staged = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        write_new(staged, text.encode())
        try:
            os.link(staged, path)
        except FileExistsError:
            return False
    finally:
        staged.unlink(missing_ok=True)
    return True


def identities(paths: Iterable[Path]) -> list[Any]:
    """The private keys in files of age-keygen. Raises ConfigError for a file that cannot be read or has no key."""
    from pyrage import IdentityError, x25519

    found: list[Any] = []
    for path in paths:
        try:
            lines = path.read_text("utf-8").splitlines()
        except (OSError, UnicodeDecodeError) as error:
            reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8 text"
            raise ConfigError(
                f"the key {path} cannot be read: {reason}",
                cause="Bundles are opened with the private key that the first backup created, or with that of another "
                "recipient.",
                remedy="Use another key with --key FILE, such as the copy that `backup key export` wrote.",
            ) from error
        keys = [line.strip() for line in lines if line.strip() and not line.startswith("#")]
        try:
            found += [x25519.Identity.from_str(key) for key in keys]
        except IdentityError as error:
            raise ConfigError(
                f"{path} has no private age key",
                cause="Its line AGE-SECRET-KEY-1… is missing or damaged.",
                remedy="Use a copy of the key.",
            ) from error
        if not keys:
            raise ConfigError(f"{path} has no private age key", remedy="Use a copy of the key.")
    return found


def recipients(cluster: Cluster, site: Site, recorded: Iterable[str] = ()) -> list[Any]:
    """The public keys for which bundles are encrypted: this workstation's, those of cluster.yaml, and `recorded`."""
    from pyrage import x25519

    own = [str(identity.to_public()) for identity in identities([key_path(site)])]
    return [x25519.Recipient.from_str(key) for key in dict.fromkeys((*own, *cluster.backup.recipients, *recorded))]


def export_key(site: Site, to: Path | None) -> Secret:
    """Returns the file of the private key, writes it to `to` (0600; never replaces a file), and notes the time.

    Raises InfraError when there is no key yet or `to` cannot be written.
    """
    path = key_path(site)
    if not path.exists():
        raise InfraError(
            "This workstation has no backup key yet",
            cause="The first `up` or the first backup creates it, on the workstation that runs it.",
            remedy=f"Run this command there, or put a copy of the key at {path}.",
        )
    identities([path])
    text = path.read_text("utf-8")
    if to is not None:
        try:
            write_new(to, text.encode())
        except OSError as error:
            raise InfraError(
                f"the key could not be written to {to}: {error.strerror}",
                remedy="Use a file that does not exist yet.",
            ) from error
    _export_record(site).write_text(_now() + "\n", "utf-8")
    return Secret(text)


def write_new(path: Path, content: bytes) -> None:
    """Durably writes a file that only its owner can read. Raises OSError, also if the file exists."""
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as out:
        out.write(content)
        out.flush()
        os.fsync(out.fileno())


def _now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
