"""The pinned host keys of one platform: `.mlops-infra/site/known_hosts`, in OpenSSH's format.

Host names are not hashed, because paramiko needs 26 ms for a lookup in a hashed file of 2000 lines.
"""

from __future__ import annotations

import binascii
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.errors import ConfigError

__all__ = ["HostKey", "read_known_hosts", "same_fingerprint", "write_known_hosts"]


@dataclass(frozen=True, slots=True)
class HostKey:
    """A public host key: its type as in known_hosts (`ssh-ed25519`) and the key in base64."""

    kind: str
    blob: str

    @property
    def fingerprint(self) -> str:
        """`SHA256:…`, as `ssh-keygen -lf` prints it."""
        return "SHA256:" + b64encode(sha256(b64decode(self.blob)).digest()).decode().rstrip("=")


def same_fingerprint(one: str, other: str) -> bool:
    """Whether two fingerprints are equal, with or without base64 padding and the prefix `SHA256:`."""
    return one.removeprefix("SHA256:").rstrip("=") == other.removeprefix("SHA256:").rstrip("=")


def read_known_hosts(path: Path) -> dict[str, tuple[HostKey, ...]]:
    """Keys by host name as in the file (`10.0.0.1`, `[10.0.0.1]:2222`); empty when the file does not exist.

    Hashed names and lines with markers (`@revoked`) are skipped. Raises ConfigError with file and line.
    """
    try:
        text = path.read_text("utf-8")
    except FileNotFoundError:
        return {}
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"{path} cannot be read", details=str(error)) from error
    found: dict[str, tuple[HostKey, ...]] = {}
    for number, line in enumerate(text.splitlines(), 1):
        words = line.split()
        if not words or words[0].startswith(("#", "@", "|")):
            continue
        if len(words) < 3 or not _is_key(words[1], words[2]):
            raise ConfigError(
                f"{path}:{number}: this is not a host key",
                details=line[:100],
                remedy="Remove the line, then: mlops-infra hosts trust",
            )
        for name in words[0].split(","):
            found[name] = (*found.get(name, ()), HostKey(words[1], words[2]))
    return found


def _is_key(kind: str, blob: str) -> bool:
    try:
        raw = b64decode(blob, validate=True)
    except binascii.Error, ValueError:
        return False
    return raw[4 : 4 + len(kind)] == kind.encode()


def write_known_hosts(path: Path, keys: Mapping[str, Iterable[HostKey]]) -> None:
    """Replace the file atomically, with mode 0600. Its directory is created with mode 0700."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    lines = [f"{name} {key.kind} {key.blob}\n" for name, found in keys.items() for key in found]
    heading = "# Host keys of this platform, pinned by `mlops-infra hosts trust`.\n"
    write_atomically(path, "".join([heading, *lines]).encode(), 0o600, durable=True)
