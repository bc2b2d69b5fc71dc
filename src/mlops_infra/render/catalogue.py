"""The artifact catalogue: release files by name, version, public URL and sha256, and the function that fetches them.

This project contains no copy of an upstream manifest: each add-on pins its own in release.toml, and patches it.
"""

from __future__ import annotations

import hashlib
from base64 import b64encode
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from mlops_infra.common.files import write_atomically
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError, InfraError

__all__ = [
    "HELM",
    "HELM_FROM_CONDA",
    "HELM_VERSION",
    "Artifact",
    "ArtifactError",
    "FileMirror",
    "artifact",
    "download",
    "fetch",
    "helm_builds",
    "version_key",
]

DEADLINE = 30.0
"""Seconds without data after which a download fails."""


class ArtifactError(InfraError):
    """A release file could not be fetched, or its sha256 is not the pinned one."""


class FileMirror(Protocol):
    """The part of `mirrors:` in cluster.yaml that this module uses."""

    @property
    def files(self) -> str | None: ...


@dataclass(frozen=True, slots=True)
class Artifact:
    """`version` without a leading v; `sha256` in lower-case hex; `mirror_path` relative to `mirrors.files`."""

    name: str
    version: str
    url: str
    sha256: str
    mirror_path: str

    @property
    def filename(self) -> str:
        return self.mirror_path.rpartition("/")[2]


def version_key(name: str) -> str:
    """The name in `versions` of an artifact. Several files of one release are named `KEY/FILE`."""
    return name.partition("/")[0]


def _helm_archives(version: str, *checksums: str) -> dict[str, Artifact]:
    systems = ("linux-amd64", "linux-arm64", "darwin-amd64", "darwin-arm64")
    return {
        system: Artifact("helm", version, f"https://get.helm.sh/{file}", sha256, f"helm/v{version}/{file}")
        for system, sha256 in zip(systems, checksums, strict=True)
        for file in (f"helm-v{version}-{system}.tar.gz",)
    }


HELM_VERSION = "4.2.4"
HELM = _helm_archives(
    HELM_VERSION,
    "c306b46f719b0a4da32d0f78ee21bf90ce8d602f15b22ab753f0674d1670a7f3",
    "564de2191b881e9f71b5606b25345821ea1682f06ab90499d3ab22b530176da1",
    "6c163d687ca03c3b5c01928e53bbbcf9518278f47ce7a2f249a5a08e8bdaa2bc",
    "d747eb4e28bd2727173d15b759fa0a17822291ec09db7ced3d55af290a3661a2",
)
"""Helm's archives, with the checksums that other projects pin."""
_HELM_OF_OLDER_MIRRORS = _helm_archives(
    "4.2.0",
    "97dbeb971be4ac4b27e3839976d9564c0fb35c6f3b1da89dd1e292d236af4096",
    "1f8de130dfbd04de64978e7b852a7a547be1404956a366608276d2520b678670",
    "1376ea697140e4db316736e760d5a47d12afc1524dce704476ef06fd7fdeddc6",
    "f13f959015447b6bc309f9fd506509926543988a39035c088b52522ec95e2acb",
)
HELM_FROM_CONDA = Artifact(
    "helm",
    "4.2.0",
    "https://conda.anaconda.org/conda-forge/linux-64/kubernetes-helm-4.2.0-h519d9b9_0.conda",
    "8101057a541c4e16ef20c83f0f4422ee36b4675219a3284125c28af66bec03ba",
    "helm/v4.2.0/helm-conda-forge-linux-amd64",
)
"""What a mirror that is built from source has instead: the program in that package, with its own checksum."""


def helm_builds(system: str, *, has_mirror: bool) -> list[Artifact]:
    """The builds of Helm for a system, in the order in which they are tried."""
    others = [_HELM_OF_OLDER_MIRRORS[system], *([HELM_FROM_CONDA] if system == "linux-amd64" else [])]
    return [HELM[system], *(others if has_mirror else [])]


def artifact(name: str, version: str, known: Iterable[Artifact]) -> Artifact:
    """The pinned artifact. Raises ConfigError with the pinned versions where there is none."""
    versions = {item.version: item for item in known if item.name == name}
    if version not in versions:
        there = ", ".join(sorted(versions)) or "none"
        raise ConfigError(
            f"no manifest of {name} {version} is pinned",
            cause=f"pinned by sha256: {there}",
            remedy=f"set versions.{version_key(name)} in cluster.yaml to a pinned one",
        )
    return versions[version]


def fetch(
    item: Artifact,
    mirrors: FileMirror | None,
    cache_dir: Path,
    *,
    login: Secret | None = None,
    deadline: float = DEADLINE,
) -> bytes:
    """The file's content, with the pinned sha256: from the cache, else from the mirror, else from upstream.

    With `mirrors.files` in cluster.yaml upstream is never used. `login`: `USER:PASSWORD` of the mirror. Raises
    ArtifactError when the file cannot be fetched or differs; a file that differs is not cached.
    """
    kept = cache_dir / item.sha256
    if kept.exists() and _sha256(content := kept.read_bytes()) == item.sha256:
        return content
    url = f"{mirrors.files.rstrip('/')}/{item.mirror_path}" if mirrors and mirrors.files else item.url
    content = _download(item, url, login if mirrors and mirrors.files else None, deadline)
    found = _sha256(content)
    if found != item.sha256:
        raise ArtifactError(
            f"{item.filename} of {item.name} {item.version} is not the pinned one",
            details=f"url    {url}\npinned {item.sha256}\nfound  {found}",
            cause="the file was changed upstream or on its way, or the mirror has another version under this name",
            remedy=f"compare it with {item.url} and correct the mirror; do not use a file with another checksum",
        )
    cache_dir.mkdir(parents=True, exist_ok=True)
    write_atomically(kept, content, 0o600)
    return content


def download(url: str, login: Secret | None, deadline: float = DEADLINE) -> bytes:
    """Downloads a file without verifying its checksum. Raises OSError or ValueError."""
    import urllib.request  # every command imports the catalogue, and few fetch

    from mlops_infra.common.tls import client_context

    request = urllib.request.Request(url)  # noqa: S310  (the model admits http(s) URLs only)
    if login:
        # Not sent to another host that the mirror redirects to.
        request.add_unredirected_header("Authorization", f"Basic {b64encode(login.reveal().encode()).decode()}")
    with urllib.request.urlopen(request, timeout=deadline, context=client_context()) as reply:  # noqa: S310  (as above)
        return bytes(reply.read())


def _download(item: Artifact, url: str, login: Secret | None, deadline: float) -> bytes:
    import urllib.error

    from mlops_infra.common.tls import CA_REMEDY, is_certificate_refused

    brief = f"could not fetch {item.filename} of {item.name} {item.version}"
    try:
        return download(url, login, deadline)
    except urllib.error.HTTPError as error:
        with error:
            why = f"HTTP {error.code} {error.reason}"
    except (OSError, ValueError) as error:
        why = str(getattr(error, "reason", error))
        if is_certificate_refused(error):
            cause = "this machine does not trust the certificate of the server, or of a proxy before it"
            raise ArtifactError(brief, details=f"{url}: {why}", cause=cause, remedy=CA_REMEDY) from None
    raise ArtifactError(
        brief,
        details=f"{url}: {why}",
        cause="this network has no access to it, or the mirror does not have the file",
        remedy=f"make {url} reachable, or set `mirrors.files` to a mirror that has {item.mirror_path}",
    )


def _sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
