"""Downloads packages from a signed apt repository. The signature verifies the index, the index verifies each
package."""

from __future__ import annotations

import gzip
import hashlib
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.mirror.signatures import verify

__all__ = ["IndexedPackage", "SignedRepository", "parse_index", "pick", "version_key"]


@dataclass(frozen=True, slots=True)
class IndexedPackage:
    """An entry in a Packages file. `filename` is relative to the root of the repository."""

    name: str
    version: str
    architecture: str
    filename: str
    sha256: str


def parse_index(text: str) -> Iterator[IndexedPackage]:
    """All packages in an index with a SHA256; other entries are ignored."""
    for paragraph in re.split(r"\n\s*\n", text):
        fields = dict(re.findall(r"^([A-Za-z0-9-]+):[ \t]*(.*)$", paragraph, re.M))
        if {"Package", "Version", "Filename", "SHA256"} <= fields.keys():
            yield IndexedPackage(
                fields["Package"], fields["Version"], fields.get("Architecture", ""), fields["Filename"].strip(),
                fields["SHA256"].strip().lower(),
            )  # fmt: skip


def version_key(version: str) -> tuple[tuple[int, int | str], ...]:
    """A sort key for versions of numbers, dots and dashes. It is sufficient for these repositories, but not for
    Debian."""
    return tuple((1, int(part)) if part.isdigit() else (0, part) for part in re.findall(r"\d+|[^\d.\-]+", version))


def pick(packages: Iterable[IndexedPackage], name: str, version: str = "") -> IndexedPackage:
    """The newest revision of this version (`1.31.4` matches `1.31.4-1.1`), or the newest version if none is given."""
    offered = [one for one in packages if one.name == name and one.architecture in ("amd64", "all")]
    fitting = [one for one in offered if not version or one.version.split(":")[-1].startswith(f"{version}-")]
    if not fitting:
        known = ", ".join(sorted({one.version for one in offered}, key=version_key)[-6:]) or "none"
        raise MirrorError(f"the repository has no {name} {version}", details=f"there: {known}")
    return max(fitting, key=lambda one: version_key(one.version))


@dataclass(frozen=True, slots=True)
class SignedRepository:
    """A public repository. File names are relative to `root`. `release` is the directory of InRelease below it, `index`
    the Packages file relative to `release`, `fingerprint` the pinned fingerprint of the signing key.
    """

    root: str
    key: str
    fingerprint: str
    release: str = ""
    index: str = "Packages"

    def packages(self, homes: Homes) -> tuple[IndexedPackage, ...]:
        """All packages in the repository. Raises MirrorError if it is not signed with the pinned key."""
        key = homes.document(self.key)
        release = verify(homes.document(f"{self._base}/InRelease"), key, self.fingerprint, self._base)
        return tuple(parse_index(self.read_index(release.text, homes.document)))

    @property
    def _base(self) -> str:
        return f"{self.root}/{self.release}".rstrip("/")

    def read_index(self, release: str, document: Callable[[str], bytes]) -> str:
        """The Packages file that the verified text of InRelease names. Raises MirrorError.

        `document` returns what is at a URL.
        """
        base = self._base
        sums = dict(_sums(release))
        for suffix in (".gz", ""):
            name = self.index + suffix
            if name not in sums:
                continue
            content = document(f"{base}/{name}")
            if hashlib.sha256(content).hexdigest() != sums[name]:
                raise MirrorError(
                    f"{base}/{name} does not have the digest in InRelease", remedy="run again in a minute"
                )
            text = gzip.decompress(content) if suffix else content
            return text.decode()
        raise MirrorError(f"{base}/InRelease has no {self.index}")

    def fetch(self, package: IndexedPackage, homes: Homes, downloads: Path) -> Path:
        """Downloads the package to `downloads`, in a directory named by its digest."""
        target = downloads / package.sha256 / f"{package.name}_{package.version.replace(':', '%3a')}_amd64.deb"
        homes.download(f"{self.root}/{package.filename.removeprefix('./')}", package.sha256, target)
        return target


def _sums(release: str) -> Iterator[tuple[str, str]]:
    section = re.search(r"^SHA256:[ \t]*\n((?:[ \t]+.*\n?)+)", release, re.M)
    for line in section[1].splitlines() if section else ():
        digest, _, name = line.split()
        yield name.removeprefix("./"), digest
