"""The artifact catalogue: release files by name, version, public URL and sha256, and the function that fetches them.

This project contains no copy of an upstream manifest: it is pinned here, fetched, checked, and patched by its phase.
"""

from __future__ import annotations

import hashlib
import tempfile
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError, InfraError

__all__ = [
    "ARTIFACTS",
    "HELM",
    "HELM_FROM_CONDA",
    "HELM_VERSION",
    "IMAGES",
    "LOG_PLUGIN",
    "Artifact",
    "ArtifactError",
    "FileMirror",
    "Image",
    "artifact",
    "download",
    "fetch",
    "helm_builds",
    "in_repository",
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


FLANNEL = {
    "0.26.7": "d3f539ef073032bdbd2d32900719400e0050a8ae1d00a9fef75d9d0f079c7d54",
    "0.28.11": "ce933683a1bcb3c128f6530ab35a4938e997dbbedb79aca962add63189330fb3",
}
METALLB = {
    "0.14.8": "11b5906021fde56040cf10d1bcbaf5c2b7a4206045ebb103915347dfcc533f0e",
    "0.15.3": "84b4e102f2b65f5d69085f5816c29362b74641873d8ac3de996e5f86a8219176",
    "0.16.2": "e5f7c268f114c446dc60aaad71b7cabf861f637743e033e354d7d48592807c6d",
}
"""The sha256 of each manifest, by version."""


def version_key(name: str) -> str:
    """The name in `versions` of an artifact. Several files of one release are named `KEY/FILE`."""
    return name.partition("/")[0]


def in_repository(name: str, repository: str, path: str, checksums: Mapping[str, str]) -> Iterator[Artifact]:
    """A file of a repository on GitHub. `checksums`: its sha256 by version."""
    for version, sha256 in checksums.items():
        url = f"https://raw.githubusercontent.com/{repository}/v{version}/{path}"
        yield Artifact(name, version, url, sha256, f"{version_key(name)}/v{version}/{path.rpartition('/')[2]}")


_PLUGIN = "v0.32.0/victoriametrics-logs-datasource-v0.32.0.tar.gz"
LOG_PLUGIN = Artifact(
    name="grafana_logs_plugin",
    version="0.32.0",
    url=f"https://github.com/VictoriaMetrics/victorialogs-datasource/releases/download/{_PLUGIN}",
    sha256="e100b767f19cd614ac8ac3860458a3fb33f5aa7a876e924d0340010e40d1c0d4",
    mirror_path=f"grafana-logs-plugin/{_PLUGIN}",
)
"""Grafana's data source for VictoriaLogs, which Grafana's pod downloads. Four other projects pin this checksum."""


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


ARTIFACTS: tuple[Artifact, ...] = (
    *in_repository("flannel", "flannel-io/flannel", "Documentation/kube-flannel.yml", FLANNEL),
    *in_repository("metallb", "metallb/metallb", "config/manifests/metallb-native.yaml", METALLB),
    *(
        # The manifest of 1.11.0 is used for the whole minor: later patches change only labels and the image, which the
        # ingress phase sets.
        Artifact(
            name="ingress_nginx",
            version=version,
            url="https://raw.githubusercontent.com/kubernetes/ingress-nginx/controller-v1.11.0/deploy/static/provider/baremetal/deploy.yaml",
            sha256="e2cb62f3b871841ca60cd5a1c3cc5f9951253523166e935300a9b32c1d035f60",
            mirror_path="ingress-nginx/v1.11.0/deploy.yaml",
        )
        for version in ("1.11.1", "1.11.5")
    ),
    LOG_PLUGIN,
)
"""The manifests' checksums are those of the files in their Go modules, which Go's checksum database confirms."""


@dataclass(frozen=True, slots=True)
class Image:
    """An add-on's image: full name with tag, and the digest that the tag had at the public `source` of this fact.

    Without a digest the tag alone is pinned.
    """

    reference: str
    digest: str | None = None
    source: str = ""


_PROMOTED = "https://github.com/kubernetes/k8s.io/blob/main/registry.k8s.io/images/{}/images.yaml"
_INGRESS = (
    "https://github.com/kubernetes/ingress-nginx/blob/controller-v{}/deploy/static/provider/baremetal/deploy.yaml"
)

IMAGES: tuple[Image, ...] = (
    Image(
        "registry.k8s.io/ingress-nginx/controller:v1.11.1",
        "sha256:e6439a12b52076965928e83b7b56aae6731231677b01e81818bce7fa5c60161a",
        _INGRESS.format("1.11.1"),
    ),
    Image(
        "registry.k8s.io/ingress-nginx/controller:v1.11.5",
        "sha256:a1cbad75b0a7098bf9325132794dddf9eef917e8a7fe246749a4cea7ff6f01eb",
        _INGRESS.format("1.11.5"),
    ),
    Image(
        "registry.k8s.io/kube-state-metrics/kube-state-metrics:v2.13.0",
        "sha256:639a1e2da549210adddc0391ff91e270e83f7873014aec53258462812f741e6f",
        _PROMOTED.format("k8s-staging-kube-state-metrics"),
    ),
    Image(
        "registry.k8s.io/metrics-server/metrics-server:v0.7.2",
        "sha256:ffcb2bf004d6aa0a17d90e0247cf94f2865c8901dcab4427034c341951c239f9",
        _PROMOTED.format("k8s-staging-metrics-server"),
    ),
    # No public source names the digests of these for certain, or the tag is rebuilt. A mirror that is filled with
    # `mirror build --from upstream` records the digests that it received.
    *(Image(f"docker.io/grafana/grafana:{version}") for version in ("11.2.0", "12.4.15")),
    Image("docker.io/library/busybox:1.36.1"),
    Image("docker.io/library/traefik:v3.7.13"),
    Image("docker.io/library/python:3.13-slim"),
    *(Image(f"docker.io/victoriametrics/{part}:v1.52.0") for part in ("victoria-logs", "vlagent")),
    Image("docker.io/victoriametrics/vmauth:v1.148.0"),
    *(Image(f"docker.io/opensearchproject/{part}:3.9.0") for part in ("opensearch", "opensearch-dashboards")),
    *(Image(f"docker.io/library/{part}:8.19.14") for part in ("elasticsearch", "kibana", "logstash")),
    *(
        Image(f"docker.io/fluent/fluentd-kubernetes-daemonset:v{version}-debian-{store}-1")
        for version in ("1.18", "1.19")
        for store in ("opensearch", "elasticsearch8")
    ),
    *(Image(f"docker.io/rancher/local-path-provisioner:v{version}") for version in ("0.0.30", "0.0.37")),
    Image("ghcr.io/flannel-io/flannel-cni-plugin:v1.6.2-flannel1"),
    Image("ghcr.io/flannel-io/flannel-cni-plugin:v1.10.0-flannel1"),
    *(Image(f"ghcr.io/flannel-io/flannel:v{version}") for version in FLANNEL),
    *(Image(f"quay.io/metallb/{part}:v{version}") for version in METALLB for part in ("controller", "speaker")),
    *(Image(f"quay.io/prometheus/alertmanager:v{version}") for version in ("0.28.1", "0.34.1")),
    *(Image(f"quay.io/prometheus/node-exporter:v{version}") for version in ("1.9.0", "1.12.1")),
    *(Image(f"quay.io/prometheus/prometheus:v{version}") for version in ("2.53.3", "3.13.5")),
    Image("nvcr.io/nvidia/k8s-device-plugin:v0.20.2"),
    Image("docker.io/chrislusf/seaweedfs:4.18"),
    Image("docker.io/dxflrs/garage:v2.5.0"),
    Image("docker.io/rclone/rclone:1.73.3"),
    Image("ghcr.io/cloudnative-pg/cloudnative-pg:1.30.2"),
    Image("ghcr.io/cloudnative-pg/postgresql:17.12-minimal-trixie"),
    Image("ghcr.io/distribution/distribution:3.1.2"),
    Image("ghcr.io/mlflow/mlflow:v3.18.0-full"),
    Image("registry.k8s.io/kueue/kueue:v0.17.8"),
    Image("registry.k8s.io/kube-state-metrics/kube-state-metrics:v2.20.0"),
    Image("registry.k8s.io/metrics-server/metrics-server:v0.9.0"),
)
"""The images of all add-ons in the tested versions."""


def artifact(name: str, version: str, known: Iterable[Artifact] = ARTIFACTS) -> Artifact:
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
    with tempfile.NamedTemporaryFile(dir=cache_dir, prefix=".fetch-", delete=False) as staged:
        staged.write(content)
    Path(staged.name).replace(kept)
    return content


def download(url: str, login: Secret | None, deadline: float = DEADLINE) -> bytes:
    """Without a check. Raises OSError or ValueError."""
    import urllib.request  # every command imports the catalogue, and few fetch

    request = urllib.request.Request(url)  # noqa: S310  (the model admits http(s) URLs only)
    if login:
        # Not sent to another host that the mirror redirects to.
        request.add_unredirected_header("Authorization", f"Basic {b64encode(login.reveal().encode()).decode()}")
    with urllib.request.urlopen(request, timeout=deadline) as reply:  # noqa: S310  (as above)
        return bytes(reply.read())


def _download(item: Artifact, url: str, login: Secret | None, deadline: float) -> bytes:
    import urllib.error

    try:
        return download(url, login, deadline)
    except urllib.error.HTTPError as error:
        with error:
            why = f"HTTP {error.code} {error.reason}"
    except (OSError, ValueError) as error:
        why = str(getattr(error, "reason", error))
    raise ArtifactError(
        f"could not fetch {item.filename} of {item.name} {item.version}",
        details=f"{url}: {why}",
        cause="this network has no access to it, or the mirror does not have the file",
        remedy=f"make {url} reachable, or set `mirrors.files` to a mirror that has {item.mirror_path}",
    )


def _sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
