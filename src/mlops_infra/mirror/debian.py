"""Downloads packages of Debian or Ubuntu with all dependencies. apt resolves and verifies them, with a separate state
directory."""

from __future__ import annotations

import functools
import hashlib
import json
import os
import platform
import re
import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.mirror.cache import Cache, Recipe, sha256_file
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.mirror.retries import PAUSES, RESUME
from mlops_infra.phases.host.distribution import DISTRIBUTION_OF

__all__ = [
    "BASE_CODENAME",
    "CODENAMES",
    "HOST_PACKAGES",
    "Archive",
    "DebianSource",
    "base_packages",
    "closure",
    "image_packages",
    "ingredients",
    "ingress_packages",
    "java_packages",
    "machine_sources",
    "monitoring_packages",
    "python_packages",
    "sources_for",
]

CODENAMES = ("trixie", "bookworm")
"""The releases of a mirror unless others are named."""

HOST_PACKAGES = (
    # packages of a minimal host
    "apt", "systemd", "systemd-sysv", "dbus", "openssh-server", "sudo", "iproute2", "ca-certificates", "procps", "kmod",
    # packages that the platform installs
    "haproxy", "keepalived", "chrony", "conntrack", "socat", "iptables", "nftables", "ethtool", "ebtables",
    "curl", "openssl", "gpgv", "age", "logrotate", "jq", "rsync", "ipvsadm", "ipset", "libseccomp2", "netcat-openbsd",
    "prometheus-node-exporter", "restic", "nfs-common",
    # tools for benchmarks and users
    "python3-minimal", "python3-apt", "less", "unattended-upgrades",
)  # fmt: skip
"""The mirror contains all dependencies, including the base system, and so works for every minimal installation."""
HOST_ALTERNATIVES = ("systemd-timesyncd",)
"""Conflicts with one of the packages above (chrony), so it is resolved separately."""

BASE_CODENAME = "trixie"
BASE_PACKAGES = ("iptables", "nftables", "iproute2", "conntrack")
"""The packages in the base image of kube-proxy and Flannel."""
INGRESS_PACKAGES = (
    "nginx", "libnginx-mod-http-lua", "libnginx-mod-http-ndk", "libnginx-mod-http-headers-more-filter",
    "libnginx-mod-stream", "lua-resty-core", "lua-resty-lrucache", "lua-cjson", "dumb-init", "libmimalloc3", "procps",
    "ca-certificates",
)  # fmt: skip
"""The packages in the image of the ingress controller."""
MONITORING_PACKAGES = ("prometheus", "promtool", "prometheus-alertmanager", "prometheus-node-exporter")
"""The packages whose programs are in the images of monitoring."""

PYTHON_PACKAGES = ("python3", "python3-pip", "libstdc++6", "ca-certificates")
"""The packages in the Python image."""

KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")


@dataclass(frozen=True, slots=True)
class DebianSource:
    """A Debian archive; `suite` contains `{codename}`, e.g. `{codename}-updates`."""

    uri: str
    suite: str
    signed_by: str
    components: str = "main"

    def stanza(self, codename: str) -> str:
        return (
            f"Types: deb\nURIs: {self.uri}\nSuites: {self.suite.format(codename=codename)}\n"
            f"Components: {self.components}\nSigned-By: {self.signed_by}\n"
        )


_PUBLIC = (
    DebianSource("http://deb.debian.org/debian", "{codename}", str(KEYRING)),
    DebianSource("http://deb.debian.org/debian", "{codename}-updates", str(KEYRING)),
    DebianSource("http://deb.debian.org/debian-security", "{codename}-security", str(KEYRING)),
)


def machine_sources(etc: Path = Path("/etc/apt"), codename: str | None = None) -> tuple[DebianSource, ...]:
    """The Debian archives in the apt sources of this machine; the public ones on another system, such as Ubuntu.

    Raises MirrorError if there is none."""
    release = {} if codename else platform.freedesktop_os_release()
    codename = codename or release.get("VERSION_CODENAME", "")
    found: dict[tuple[str, str], DebianSource] = {}
    for uri, suite, signed_by in _entries(etc):
        if suite == codename or suite.startswith(f"{codename}-"):
            source = DebianSource(uri, suite.replace(codename, "{codename}", 1), signed_by or str(KEYRING))
            found.setdefault((uri, suite), source)
    given = os.environ.get("MLOPS_INFRA_DEBIAN_ARCHIVE")
    if given:
        return (DebianSource(given, "{codename}", str(KEYRING)),)
    if release.get("ID", "debian") != "debian":
        return _PUBLIC
    if not any(source.suite == "{codename}" for source in found.values()):
        raise MirrorError(
            "the apt sources of this machine have no Debian archive",
            cause=f"searched {etc} for the suite {codename}",
            remedy="set MLOPS_INFRA_DEBIAN_ARCHIVE to the URL of a Debian archive",
        )
    return tuple(found.values())


def sources_for(codename: str, sources: Iterable[DebianSource]) -> str:
    return "\n".join(source.stanza(codename) for source in sources)


def _entries(etc: Path) -> Iterable[tuple[str, str, str]]:
    """(URI, suite, Signed-By) of each binary source with the component main, from both formats of sources.list(5)."""
    for file in sorted([etc / "sources.list", *etc.glob("sources.list.d/*.list")]):
        for line in file.read_text().splitlines() if file.exists() else ():
            match = re.match(r"deb\s+(?:\[([^]]*)\]\s+)?(\S+)\s+(\S+)\s+(.*)", line)
            if match and "main" in match[4].split():
                signed = re.search(r"signed-by=(\S+)", match[1] or "")
                yield match[2].rstrip("/"), match[3], signed[1] if signed else ""
    for file in sorted(etc.glob("sources.list.d/*.sources")):
        for block in re.split(r"\n\s*\n", file.read_text()):
            keys = dict(re.findall(r"^([\w-]+):[ \t]*(.*)$", block, re.M))
            if "deb" not in keys.get("Types", "").split() or "main" not in keys.get("Components", "").split():
                continue
            for uri in keys.get("URIs", "").split():
                for suite in keys.get("Suites", "").split():
                    yield uri.rstrip("/"), suite, keys.get("Signed-By", "").strip()


@dataclass(frozen=True, slots=True)
class Archive:
    """apt for one codename, with separate state, lists and cache below `home`. The apt state of this machine is not
    changed."""

    home: Path
    codename: str

    @property
    def title(self) -> str:
        return f"{DISTRIBUTION_OF[self.codename].capitalize()} {self.codename}"

    def options(self) -> list[str]:
        home = self.home
        settings = {
            "Dir::State": home / "state",
            "Dir::State::status": home / "status",
            "Dir::Cache": home / "cache",
            "Dir::Etc::sourcelist": home / "debian.sources",
            "Dir::Etc::sourceparts": "/dev/null",
            "Dir::Etc::preferences": "/dev/null",
            "Dir::Etc::preferencesparts": "/dev/null",
            "APT::Architecture": "amd64",
            "APT::Architectures": "amd64",
            "APT::Sandbox::User": "root",
            "Acquire::Languages": "none",
            "Acquire::Retries": len(PAUSES),
            "APT::Keep-Downloaded-Packages": "true",
            "APT::Update::Post-Invoke-Success::": "true",
        }
        if DISTRIBUTION_OF[self.codename] == "ubuntu":
            # Else apt would choose by the ID of this machine, and go on without a pocket that it cannot read.
            settings["APT::Get::Always-Include-Phased-Updates"] = "true"
            settings["APT::Update::Error-Mode"] = "any"
        return [word for key, value in settings.items() for word in ("-o", f"{key}={value}")]

    def prepare(self, sources: Iterable[DebianSource]) -> None:
        for part in ("state/lists/partial", "cache/archives/partial"):
            (self.home / part).mkdir(parents=True, exist_ok=True)
        (self.home / "status").touch()
        (self.home / "debian.sources").write_text(sources_for(self.codename, sources))

    def update(self) -> str:
        """Downloads the package lists. Returns a digest of their Release files, which identifies the lists."""
        # Desktop packages configure more indices (icons, contents), which are larger than all others.
        run(
            ["apt-get", *self.options(), "-o", "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false", "update"],
            what=f"fetch the package lists of {self.title}", deadline=600, remedy=RESUME,
        )  # fmt: skip
        digest = hashlib.sha256()
        for release in sorted((self.home / "state" / "lists").glob("*Release")):
            digest.update(release.name.encode() + release.read_bytes())
        return digest.hexdigest()

    def fetch(self, packages: Iterable[str], into: Path) -> None:
        """Downloads packages with all dependencies of an empty system. apt verifies them with the signed lists."""
        wanted = list(packages)
        apart = [name for name in wanted if name in HOST_ALTERNATIVES]
        for group in ([name for name in wanted if name not in apart], *([name] for name in apart)):
            run(
                ["apt-get", *self.options(), "install", "--no-install-recommends", "--download-only", "-yqq", *group],
                what=f"download packages of {self.title}", deadline=1800, remedy=RESUME,
            )  # fmt: skip
        for deb in (self.home / "cache" / "archives").glob("*.deb"):
            shutil.move(deb, into / deb.name)

    def fetch_alone(self, packages: Iterable[str], into: Path) -> None:
        run(
            ["apt-get", *self.options(), "download", "-qq", *packages],
            cwd=into, what=f"download packages of {self.title}", deadline=600,
        )  # fmt: skip


@functools.cache
def _updated(archive: Archive) -> str:
    """The digest of the archive's current lists. They are downloaded once in a process: apt takes seconds for it."""
    return archive.update()


def _debian_sources(codename: str) -> tuple[DebianSource, ...]:
    """The archives of this machine. Raises MirrorError if they cannot serve the release."""
    if DISTRIBUTION_OF[codename] != "debian":
        raise MirrorError(
            f"a mirror for Ubuntu {codename} cannot be built from source",
            remedy="on a machine that reaches the public sites: "
            f"mlops-infra mirror build --from upstream --release {codename}",
        )
    sources = machine_sources()
    if not KEYRING.exists() and any(source.signed_by == str(KEYRING) for source in sources):
        raise MirrorError(
            f"the packages of Debian {codename} cannot be verified: this machine lacks {KEYRING}",
            remedy="apt-get install debian-archive-keyring; or, if all hosts run Ubuntu, name only their releases: "
            "mlops-infra mirror build --from upstream --release noble",
        )
    return sources


def _fetched(
    name: str,
    codename: str,
    packages: tuple[str, ...],
    cache: Cache,
    say: Say,
    *,
    alone: bool,
    sources: tuple[DebianSource, ...] = (),
) -> Path:
    archive = Archive(cache.root.absolute() / f"apt-state-{codename}", codename)
    archive.prepare(sources or _debian_sources(codename))
    stem = f"{name}-{codename}"
    recipe: Recipe = {"kind": name, "codename": codename, "packages": sorted(packages)}
    say(f"reading the package lists of {codename}")
    try:
        recipe["lists"] = _updated(archive)
    except MirrorError:
        # The archive is not reachable: use an earlier download of the same packages.
        for path in sorted(
            cache.root.glob(f"{stem}-*/recipe.json"), key=lambda path: path.stat().st_mtime, reverse=True
        ):
            if f'"{codename}"' in path.read_text() and _same_packages(path, packages):
                say.note(f"the archive of {archive.title} cannot be read: using packages that were downloaded earlier")
                return path.parent
        raise
    if not cache.has(stem, recipe):
        say(f"downloading {archive.title}: {', '.join(packages[:4])} …")
    fetch = archive.fetch_alone if alone else archive.fetch
    return cache.product(stem, recipe, lambda into: fetch(packages, into))


def _same_packages(recipe: Path, packages: tuple[str, ...]) -> bool:
    return bool(json.loads(recipe.read_text()).get("packages") == sorted(packages))


def closure(
    codename: str,
    cache: Cache,
    say: Say,
    packages: tuple[str, ...] = HOST_PACKAGES + HOST_ALTERNATIVES,
    sources: tuple[DebianSource, ...] = (),
) -> Path:
    """The directory with the .deb files for hosts of this release. Without `sources` they come from Debian."""
    return _fetched(DISTRIBUTION_OF[codename], codename, packages, cache, say, alone=False, sources=sources)


def base_packages(cache: Cache, say: Say) -> Path:
    """The directory with the .deb files for the base image."""
    return image_packages("base", BASE_PACKAGES, cache, say)


def ingress_packages(cache: Cache, say: Say) -> Path:
    """The directory with the .deb files for the image of the ingress controller."""
    return image_packages("ingress", INGRESS_PACKAGES, cache, say)


def monitoring_packages(cache: Cache, say: Say) -> Path:
    """The directory with the .deb files of Prometheus, without dependencies."""
    return _fetched("monitoring-debs", BASE_CODENAME, MONITORING_PACKAGES, cache, say, alone=True)


def python_packages(cache: Cache, say: Say) -> Path:
    """The directory with the .deb files for the Python image."""
    return image_packages("python", PYTHON_PACKAGES, cache, say)


def java_packages(cache: Cache, say: Say) -> Path:
    """The directory with the .deb files of Java for OpenSearch; their other dependencies are in the Python image."""
    return _fetched("java-debs", BASE_CODENAME, ("openjdk-21-jre-headless", "libstdc++6"), cache, say, alone=True)


def image_packages(name: str, packages: tuple[str, ...], cache: Cache, say: Say) -> Path:
    """The directory with these .deb files and all their dependencies."""
    return _fetched(f"{name}-debs", BASE_CODENAME, packages, cache, say, alone=False)


def ingredients(codename: str, cache: Cache, say: Say) -> Path:
    """Single programs from Debian packages: `runc`, and static builds of `busybox` and `bash`."""
    debs = _fetched("ingredients-debs", codename, ("runc", "busybox-static", "bash-static"), cache, say, alone=True)
    recipe: Recipe = {"kind": "ingredients", "debs": {deb.name: sha256_file(deb) for deb in sorted(debs.glob("*.deb"))}}

    def make(into: Path) -> None:
        for deb in debs.glob("*.deb"):
            run(["dpkg-deb", "-x", deb, into / "root"], what=f"unpack {deb.name}")
        shutil.copy(_first(into / "root", "sbin/runc", "bin/runc"), into / "runc")
        shutil.copy(_first(into / "root", "bin/busybox"), into / "busybox")
        shutil.copy(_first(into / "root", "bin/bash-static"), into / "bash")
        shutil.rmtree(into / "root")

    return cache.product("ingredients", recipe, make)


def _first(root: Path, *suffixes: str) -> Path:
    for suffix in suffixes:
        for base in (root / "usr", root):
            if (base / suffix).is_file():
                return base / suffix
    raise MirrorError(f"the Debian package has no {suffixes[0]}")
