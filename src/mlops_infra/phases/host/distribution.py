"""The differences between distributions: supported releases, names of packages and addresses of repositories."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import Change, Command, Facts, Kind, Package, Probe, System, SystemFact
from mlops_infra.model.releases.data import releases
from mlops_infra.phases.context import AptKey
from mlops_infra.resources import AptRepository, File, LocalIndex

__all__ = [
    "ARCHITECTURES",
    "DISTRIBUTION_OF",
    "DOCKER_KEY",
    "SUPPORTED",
    "TIME_SERVICES",
    "DistributionRepository",
    "base_packages",
    "docker_repository",
    "is_supported",
    "kubernetes_key",
    "kubernetes_repository",
    "oldest_containerd",
    "time_service",
]

SUPPORTED: tuple[tuple[str, str, str], ...] = (
    ("debian", "12", "bookworm"),
    ("debian", "13", "trixie"),
    ("ubuntu", "22.04", "jammy"),
    ("ubuntu", "24.04", "noble"),
    ("ubuntu", "26.04", "resolute"),
)
"""`ID`, `VERSION_ID` and `VERSION_CODENAME` of /etc/os-release."""

DISTRIBUTION_OF = {codename: os_id for os_id, _, codename in SUPPORTED}

ARCHITECTURES = ("x86_64", "amd64", "aarch64", "arm64")

_BASE = ("ca-certificates", "openssl", "procps")
_NODE = ("conntrack", "ethtool", "iptables", "socat")

# Sources of the fingerprints: kubernetes#128609 shows `gpg Release.key` for pkgs.k8s.io, and
# docs.docker.com/engine/install/debian shows Docker's.
KUBERNETES_FINGERPRINT = "DE15B14486CD377B9E876E1A234654DA9A296436"
DOCKER_FINGERPRINT = "9DC858229FC7DD38854AE2D88D81803C0EBFCD88"
DOCKER_KEY = AptKey("https://download.docker.com/linux/debian/gpg", DOCKER_FINGERPRINT)


def kubernetes_key(minor: str) -> AptKey:
    """The key that signs the repositories of all minors.

    When its expiry is extended, a repository gets the new copy only with its next packages (kubernetes/release#3818).
    So the first to have it can be any of the three supported minors, a later one than this program knows, or the
    release candidates of the next.
    """
    newest = max(int(known.split(".")[1]) for known in (minor, *releases().kubernetes))
    others = [f"stable:/v1.{number}" for number in range(newest + 2, newest - 3, -1) if f"1.{number}" != minor]
    repositories = (f"stable:/v{minor}", *others, f"prerelease:/v1.{newest + 1}")
    source, *renewed_at = (f"https://pkgs.k8s.io/core:/{repository}/deb/Release.key" for repository in repositories)
    return AptKey(source, KUBERNETES_FINGERPRINT, renewed_at=tuple(renewed_at))


_DEBIAN_ARCH = {"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64"}
_OLDEST_CONTAINERD = {("ubuntu", "26.04"): "2.2.0"}
"""Releases for which Docker publishes no containerd 1.7. Source: the packages in
https://download.docker.com/linux/ubuntu/dists/resolute/pool/stable/amd64/"""
TIME_SERVICES = {
    "chrony": "chrony.service",
    "ntpsec": "ntpsec.service",
    "ntp": "ntp.service",
    "ntpd-rs": "ntpd-rs.service",
    "openntpd": "openntpd.service",
    "systemd-timesyncd": "systemd-timesyncd.service",
}
"""The packages that synchronise the clock, with their units. Installing one uninstalls the others. Where ntpsec exists,
ntp is only a transitional package for it."""


def base_packages(role: str) -> tuple[str, ...]:
    """The packages that a host gets first. They have the same names on all supported releases.

    Nodes get the programs that kubelet and kubeadm need. Masters also get curl, which reads the API several times as
    fast as kubectl (engine/protocol/observe_sh.py).
    """
    return (*_BASE, *(() if role == "lb" else _NODE), *(("curl",) if role == "master" else ()))


def is_supported(os_id: str, version: str) -> bool:
    """Whether it is one of the releases in SUPPORTED, or a point release of one (`13.2`)."""
    return any(os_id == known and (version == v or version.startswith(f"{v}.")) for known, v, _ in SUPPORTED)


def time_service(kind: str, facts: Facts | None = None) -> tuple[str, str]:
    """Package and unit of `host.time_sync`; `facts` of the host decide for `auto`. Raises KeyError for `none`."""
    package = "systemd-timesyncd" if kind in ("auto", "timesyncd") else kind
    if kind == "auto" and facts is not None:
        package = next((name for name in TIME_SERVICES if facts.value(Package(name)) is not None), package)
    return package, TIME_SERVICES[package]


def oldest_containerd(system: SystemFact) -> str | None:
    """The oldest version in Docker's repository for this release, e.g. `2.2.0`. None: also 1.7."""
    return _OLDEST_CONTAINERD.get((system.os_id, system.os_version))


@dataclass(frozen=True, slots=True)
class DistributionRepository:
    """An apt repository whose address depends on the host, with `{os}`, `{codename}` and `{arch}` in it."""

    name: str
    uri: str
    key: bytes = field(repr=False)
    suites: str = "./"
    components: str = ""
    replaces: tuple[str, ...] = ()
    """Of `AptRepository`."""
    index: LocalIndex | None = None

    @property
    def id(self) -> str:
        return f"apt-repository:{self.name}"

    @property
    def title(self) -> str:
        return f"apt repository {self.name}"

    @property
    def files(self) -> tuple[File, ...]:
        """The content of the last one depends on the host."""
        *others, source = self._general.files
        return *others, replace(source, content=b"")

    def probes(self) -> frozenset[Probe[Any]]:
        return self._general.probes() | {System()}

    def diff(self, facts: Facts) -> Change | None:
        system = facts.value(System())
        if system is None:
            return Change(self.id, self.title, Kind.CREATE, "known after the host has been queried", ())
        filled = self.on(system)
        # The other sources were queried before the host's release was known: with wildcards in place of its names.
        mine, its = _command(self._general.probes()), _command(filled.probes())
        return filled.diff(facts.merged({its: facts.answer(mine)}))

    @property
    def _general(self) -> AptRepository:
        return AptRepository(
            self.name, self.uri, self.key, self.suites, self.components, replaces=self.replaces, index=self.index
        )

    def on(self, system: SystemFact) -> AptRepository:
        """The repository with the address that it has on such a host."""
        names = {"os": system.os_id, "codename": system.codename, "arch": _DEBIAN_ARCH.get(system.arch, system.arch)}
        return replace(self._general, uri=self.uri.format_map(names), suites=self.suites.format_map(names))


def kubernetes_repository(minor: str, key: bytes) -> DistributionRepository:
    """The public repository of one minor, e.g. `1.31`."""
    base = "https://pkgs.k8s.io/core:/stable:"
    other_minors = f"{base}/*/deb /"
    return DistributionRepository("kubernetes", f"{base}/v{minor}/deb/", key, suites="/", replaces=(other_minors,))


def docker_repository(key: bytes) -> DistributionRepository:
    """Docker's repository, for containerd.io."""
    return DistributionRepository("docker", "https://download.docker.com/linux/{os}", key, "{codename}", "stable")


def _command(probes: Iterable[Probe[Any]]) -> Command:
    return next(p for p in probes if isinstance(p, Command))
