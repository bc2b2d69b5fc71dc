"""A flat apt repository: packages in one directory, with indices signed by the key of the mirror."""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import re
import tempfile
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from email.utils import formatdate
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.mirror.cache import place, sha256_file
from mlops_infra.mirror.deb import read_control
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import BUILD_AGAIN, MirrorError

__all__ = ["FlatRepository", "SigningKey", "packages_index"]

_NO_PASSPHRASE = ("--pinentry-mode", "loopback", "--passphrase", "")


@dataclass(frozen=True, slots=True)
class SigningKey:
    """The signing key of this mirror, in a separate GNUPGHOME."""

    home: Path

    def _gpg(self, *arguments: str, stdin: bytes = b"", what: str) -> bytes:
        with self._short_home() as home:
            return run(
                ["gpg", "--homedir", home, "--batch", "--no-tty", "--quiet", *arguments],
                stdin=stdin,
                what=what,
                deadline=120,
            )

    @contextlib.contextmanager
    def _short_home(self) -> Iterator[Path]:
        """A short path for GNUPGHOME: it contains the sockets of gpg-agent, whose paths are limited to 107 characters.

        The gpg-agent that uses this path is stopped at the end.
        """
        with tempfile.TemporaryDirectory(prefix="gpg-") as directory:
            link = Path(directory) / "h"
            link.symlink_to(self.home.absolute())
            try:
                yield link
            finally:
                run(["gpgconf", "--homedir", link, "--kill", "gpg-agent"], what="stop gpg-agent", deadline=30)

    def ensure(self) -> str:
        """The fingerprint of the key, which is generated if missing."""
        self.home.mkdir(parents=True, exist_ok=True)
        self.home.chmod(0o700)
        if not (fingerprint := self._fingerprint()):
            self._gpg(
                *_NO_PASSPHRASE, "--quick-generate-key",
                "mlops-infra mirror <root@localhost>", "ed25519", "sign", "never",
                what="generate the signing key of the mirror",
            )  # fmt: skip
            fingerprint = self._fingerprint()
        return fingerprint

    def _fingerprint(self) -> str:
        listing = self._gpg("--with-colons", "--list-secret-keys", what="list the keys of the mirror").decode()
        match = re.search(r"^fpr:+([0-9A-F]{40}):", listing, re.M)
        return match[1] if match else ""

    def armoured(self) -> bytes:
        return self._gpg("--armor", "--export", what="export the key of the mirror")

    def clearsign(self, text: bytes) -> bytes:
        return self._gpg(*_NO_PASSPHRASE, "--clearsign", stdin=text, what="sign a Release file")

    def detach(self, text: bytes) -> bytes:
        return self._gpg(*_NO_PASSPHRASE, "--armor", "--detach-sign", stdin=text, what="sign a Release file")


def packages_index(directory: Path) -> str:
    """The Packages file of a flat repository."""
    paragraphs = []
    for deb in sorted(directory.glob("*.deb")):
        control = read_control(deb).strip()
        extra = f"Filename: ./{deb.name}\nSize: {deb.stat().st_size}\nSHA256: {sha256_file(deb)}"
        head, marker, description = control.partition("\nDescription:")
        paragraphs.append(f"{head}\n{extra}{marker}{description}\n")
    return "\n".join(paragraphs)


@dataclass(frozen=True, slots=True)
class FlatRepository:
    """A repository that apt uses as `deb URL ./`; the URL is that of `directory`."""

    directory: Path
    codename: str

    def fill(self, debs: list[Path], keep: Collection[str] = ()) -> None:
        """Replaces the packages in the directory with these. Other versions of packages in `keep` stay."""
        self.directory.mkdir(parents=True, exist_ok=True)
        wanted = {deb.name: deb for deb in debs}
        for present in self.directory.glob("*.deb"):
            if present.name not in wanted and present.name.partition("_")[0] not in keep:
                present.unlink()
        for name, deb in wanted.items():
            target = self.directory / name
            if not (target.exists() and _same(target, deb)):
                place(deb, target)

    def sign(self, key: SigningKey) -> None:
        """Writes and signs the indices. InRelease is replaced last: apt gets the old indices, or detects the mismatch
        and tries again."""
        index = packages_index(self.directory).encode()
        packed = gzip.compress(index, 6, mtime=0)
        stamp = self.directory / ".index-sha256"
        digest = hashlib.sha256(index).hexdigest()
        if stamp.exists() and stamp.read_text() == digest and (self.directory / "InRelease").exists():
            return
        parts = {"Packages": index, "Packages.gz": packed}
        release = self._release(parts).encode()
        parts |= {"Release": release, "Release.gpg": key.detach(release), "InRelease": key.clearsign(release)}
        for name, content in parts.items():
            write_atomically(self.directory / name, content)
        write_atomically(stamp, digest.encode())

    def _release(self, parts: dict[str, bytes]) -> str:
        now = time.time()
        lines = [
            "Origin: mlops-infra",
            "Label: mlops-infra mirror",
            f"Suite: {self.codename}",
            f"Codename: {self.codename}",
            f"Date: {formatdate(now, usegmt=True)}",
            "Architectures: amd64 all",
            "Description: packages of a platform, for sites without the public repositories",
            "SHA256:",
        ]
        lines += [
            f" {hashlib.sha256(content).hexdigest()} {len(content):>16} {name}" for name, content in parts.items()
        ]
        return "\n".join(lines) + "\n"

    def packages(self) -> tuple[str, ...]:
        """The sorted file names of all packages."""
        return tuple(sorted(deb.name for deb in self.directory.glob("*.deb")))

    def has(self, *names: str) -> bool:
        """Whether the repository is signed and has a package with each of these names."""
        if not (self.directory / "InRelease").exists():
            return False
        return all(any(self.directory.glob(f"{name}_*.deb")) for name in names)


def _same(one: Path, other: Path) -> bool:
    if one.samefile(other):
        return True
    return one.stat().st_size == other.stat().st_size and sha256_file(one) == sha256_file(other)


def check_repository(directory: Path) -> None:
    """Raises MirrorError if a package in the index is missing or has another size."""
    index = (directory / "Packages").read_text()
    for name, size in re.findall(r"^Filename: \./(.+)\nSize: (\d+)$", index, re.M):
        path = directory / name
        if not path.exists() or path.stat().st_size != int(size):
            raise MirrorError(f"{path} is missing or incomplete", remedy=BUILD_AGAIN)
