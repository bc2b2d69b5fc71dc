"""Release data of the components, with sources, from release_data.toml."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import date
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import Any, TypeVar

__all__ = [
    "Bounds",
    "Companions",
    "Fix",
    "Minor",
    "Releases",
    "addon_files",
    "entries_up_to",
    "etcd_image",
    "minor_of",
    "parse_build",
    "parse_version",
    "releases",
    "versions_with",
    "words_until",
]

T = TypeVar("T")
VERSION = re.compile(r"(\d+)\.(\d+)\.(\d+)")


@dataclass(frozen=True, slots=True)
class Minor:
    """A minor release, e.g. 1.31. `last` is its latest patch release, or the final one if `final`.

    `is_packaged`: the public apt repository has releases of it.
    """

    name: str
    eol: date
    last: str
    final: bool = False
    is_packaged: bool = True


@dataclass(frozen=True, slots=True)
class Companions:
    """Tags of the images that belong to one version of kubeadm."""

    etcd: str
    coredns: str
    pause: str


@dataclass(frozen=True, slots=True)
class Fix:
    """A security fix, or one against data loss. `fixed` has the first fixed patch release of each minor release.

    `harm` says what a version without the fix does. A warning says that in place of the `id`.
    """

    component: str
    id: str
    title: str
    fixed: tuple[str, ...]
    source: str
    since: str = "0.0.0"
    harm: str = ""

    def is_lacking(self, version: str) -> bool:
        """Whether a version lacks the fix: it is older than the fixed patch release, or its minor release has none."""
        number = parse_version(version) or parse_build(version)
        if number is None or number < (parse_version(self.since) or ()):
            return False
        fixed = sorted(v for f in self.fixed if (v := parse_version(f) or parse_build(f)))
        same = [v for v in fixed if v[:2] == number[:2]]
        return number < (same[0] if same else fixed[-1])


@dataclass(frozen=True, slots=True)
class Bounds:
    """Supported versions: `oldest` and later, but older than `below`."""

    oldest: str
    below: str

    def __contains__(self, version: str) -> bool:
        first, number, end = (parse_version(v) or (0,) for v in (self.oldest, version, self.below))
        return first <= number < end


@dataclass(frozen=True, slots=True)
class Releases:
    """All release data."""

    kubernetes: Mapping[str, Minor]
    containerd: Mapping[str, Minor]
    withdrawn_containerd: Mapping[str, str]
    """By default version: an earlier default, which the platforms that run it keep."""
    oldest_kubernetes: str
    last_with_containerd_1: str
    last_signed_with_version_3: str
    upgrade_from: Mapping[str, str]
    """By minor: the oldest patch release from which a cluster may go to the next one."""
    upgrade_to: str
    """The newest minor release to which `upgrade apply` was run."""
    newest_platform: str
    """The default version: the newest that every part supports."""
    together: Mapping[str, Mapping[str, str]]
    """Versions of other components that follow Kubernetes, by the minor release from which they are used."""
    earlier_defaults: Mapping[str, str]
    """The versions of a platform whose file names none, and whose record has no values."""
    etcd: Mapping[str, str]
    """Images of etcd that replace kubeadm's own, by the minor release of Kubernetes from which they are used."""
    companions: Mapping[str, Companions]
    kubeadm_gates: Mapping[str, tuple[str, ...]]
    """The feature gates of kubeadm itself, by minor release."""
    fixes: tuple[Fix, ...]
    ingress_nginx_retired: date
    traefik: Bounds

    def minors(self, component: str) -> Mapping[str, Minor]:
        """The minors of `kubernetes` or `containerd`, oldest first."""
        return {"kubernetes": self.kubernetes, "containerd": self.containerd}[component]

    def lacking(self, component: str, version: str) -> tuple[Fix, ...]:
        """The known security fixes that this version lacks."""
        return tuple(f for f in self.fixes if f.component == component and f.is_lacking(version))


def parse_version(text: str) -> tuple[int, int, int] | None:
    """`1.31.4` as numbers; None for any other text, also with a leading v."""
    found = VERSION.fullmatch(text)
    return (int(found[1]), int(found[2]), int(found[3])) if found else None


def parse_build(text: str) -> tuple[int, int, int] | None:
    """A build of llama.cpp, such as `b9445`, as the numbers of 0.0.9445; None for any other text."""
    found = re.fullmatch(r"b(\d+)", text)
    return (0, 0, int(found[1])) if found else None


def words_until(by_minor: Mapping[str, str], version: str) -> frozenset[str]:
    """The words of a table such as `{"1.32": "A B"}`, of all minor releases up to this version."""
    return frozenset(word for words in entries_up_to(version, by_minor) for word in words.split())


def minor_of(version: str) -> str:
    """`1.31` for `1.31.4`. Raises ValueError for other text."""
    number = parse_version(version)
    if number is None:
        raise ValueError(f"{version} is not a version such as 1.31.4")
    return f"{number[0]}.{number[1]}"


@cache
def addon_files() -> dict[str, dict[str, Any]]:
    """The content of each add-on's release.toml, by the name of its folder."""
    found = sorted(Path(__file__).parents[2].glob("addons/*/release.toml"))
    return {path.parent.name: tomllib.loads(path.read_text("utf-8")) for path in found}


@cache
def releases() -> Releases:
    """The release data of this program version."""
    data = tomllib.loads((files("mlops_infra.model.releases") / "release_data.toml").read_text("utf-8"))
    kubernetes, ingress = data["kubernetes"], addon_files()["ingress"]["versions"]
    fixes = (fix for one in (data, *addon_files().values()) for fix in one.get("fixes", ()))
    tables = {
        name: {
            m: Minor(m, i["eol"], i["last"], i.get("final", False), i.get("is_packaged", True))
            for m, i in data[name]["minors"].items()
        }
        for name in ("kubernetes", "containerd")
    }
    return Releases(
        kubernetes=tables["kubernetes"],
        containerd=tables["containerd"],
        withdrawn_containerd=data["containerd"]["withdrawn"],
        oldest_kubernetes=kubernetes["oldest"],
        last_with_containerd_1=next(m for m, i in kubernetes["minors"].items() if i.get("last_containerd_1")),
        last_signed_with_version_3=kubernetes["last_signed_with_version_3"],
        upgrade_from=kubernetes["upgrade_from"],
        upgrade_to=kubernetes["upgrade_to"],
        newest_platform=kubernetes["newest_platform"],
        together=kubernetes["together"],
        earlier_defaults=data["earlier_defaults"],
        etcd=kubernetes["etcd"],
        companions={v: Companions(**images) for v, images in kubernetes["companions"].items()},
        kubeadm_gates={m: tuple(gates) for m, gates in kubernetes["kubeadm_gates"].items()},
        fixes=tuple(Fix(**{**fix, "fixed": tuple(fix["fixed"])}) for fix in fixes),
        ingress_nginx_retired=ingress["ingress_nginx"]["ends"]["all"],
        traefik=Bounds(**ingress["traefik"]["bounds"]),
    )


def versions_with(kubernetes: str) -> Mapping[str, str]:
    """Versions of other components that follow Kubernetes, as they were tested with this one.

    Empty for text that is not a version.
    """
    found: dict[str, str] = {}
    for versions in entries_up_to(kubernetes, releases().together):
        found = {**versions, **found}
    return found


def etcd_image(kubernetes: str) -> str:
    """The image of etcd for this Kubernetes, with its tag; empty where kubeadm's own is used."""
    return next(entries_up_to(kubernetes, releases().etcd), "")


def entries_up_to(version: str, by_minor: Mapping[str, T]) -> Iterator[T]:
    """The entries for this version and older ones, newest first. `by_minor` begins with the oldest minor release."""
    number = parse_version(version) or ()
    entries = reversed([*by_minor.items()])
    return (entry for minor, entry in entries if number >= (parse_version(f"{minor}.0") or ()))
