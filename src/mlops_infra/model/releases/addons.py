"""The versions and images of add-ons, from the release.toml of each."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date
from functools import cache
from typing import Any

from mlops_infra.model.releases.data import addon_files, entries_up_to, parse_version, releases

__all__ = [
    "PYTHON",
    "addon_images",
    "components",
    "engine_images",
    "fitting_defaults",
    "is_pinned",
    "pinned_digests",
    "supported_addons",
    "traits",
]

PYTHON = "docker.io/library/python:3.13-slim"
"""The image that runs our own scripts in pods."""


@dataclass(frozen=True, slots=True)
class Component:
    """A table `versions.NAME` of a release.toml."""

    default: str
    """The version of a new platform, and what `upgrade apply addons` installs."""
    title: str = ""
    """Its name in messages."""
    source: str = ""
    oldest_kubernetes: str = ""
    """What the default needs. An older Kubernetes gets the version under `together` in release_data.toml."""
    is_upgraded_by_up: bool = False
    """`up` itself installs a newer version. Other components wait for `upgrade apply`."""
    ends: Mapping[str, date] = field(default_factory=dict)
    """The end of life by minor release. Without it, minor releases before the default count as unmaintained."""
    bounds: Mapping[str, str] = field(default_factory=dict)
    """The range of versions that work."""
    since: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """What differs from a minor release on."""
    seen: Mapping[str, str] = field(default_factory=dict)
    named: Mapping[str, str] = field(default_factory=dict)
    """`seen` and `named` are the evidence by version, as in release_evidence.toml."""
    files: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    files_at: str = ""
    mirror_folder: str = ""
    """The folder in a mirror of `files`, which are upstream's manifests with their sha256. `files_at` is their URL."""


@cache
def components() -> Mapping[str, Component]:
    """The components of all add-ons, by their names in `versions`."""
    tables = (pair for one in addon_files().values() for pair in one["versions"].items())
    return {name: Component(**{"title": name, **keys}) for name, keys in tables}


def traits(name: str, version: str) -> Mapping[str, Any]:
    """What differs between the versions of a component, such as its ports."""
    return next(entries_up_to(version, components()[name].since), {})


def addon_images(addon: str, versions: Any, parts: Iterable[str] | None = None) -> dict[str, str]:
    """The images of these parts of an add-on, or of all, by purpose.

    `versions` has the attributes of that section. It may be None if these images name no version.
    """
    release, values = addon_files()[addon], {"python": PYTHON}
    if versions:
        for name in release["versions"]:
            values |= {name: getattr(versions, name), **traits(name, getattr(versions, name))}
    tables = (release["images"][part] for part in (release["images"] if parts is None else parts))
    return {purpose: image.format(**values) for table in tables for purpose, image in table.items()}


def engine_images(versions: Any) -> dict[str, str]:
    """The images that serve language models, by purpose. Only endpoints pull them, so `mirror build` omits them."""
    release = addon_files()["workbench"]
    values = {name: getattr(versions, name) for name in release["versions"]}
    return {purpose: image.format(**values) for purpose, image in release["engines"].items()}


def pinned_digests() -> dict[str, str]:
    """The digests that a public source names for certain, by image with tag."""
    return {image: digest for one in addon_files().values() for image, digest in one.get("digests", {}).items()}


def fitting_defaults(kubernetes: str) -> dict[str, str]:
    """The default version of each component, without those that need a newer Kubernetes."""
    number = parse_version(kubernetes) or ()
    return {
        name: one.default
        for name, one in components().items()
        if number >= (parse_version(one.oldest_kubernetes) or ())
    }


def supported_addons(kubernetes: str = "") -> dict[str, str]:
    """The versions that `upgrade apply addons` installs: the defaults that have moved, and do not follow Kubernetes.

    Without `kubernetes` they are those for its default version.
    """
    earlier = releases().earlier_defaults
    _, *later_releases = releases().together.values()
    following = {name for versions in later_releases for name in versions}
    return {
        name: version
        for name, version in fitting_defaults(kubernetes or releases().newest_platform).items()
        if version != earlier.get(name, version) and name not in following
    }


def is_pinned(name: str, version: str) -> bool:
    """Whether a user chose this version of a component: it never was a default, and is not known to do harm."""
    component = components()[name]
    # Every default has evidence, which stays when the default moves.
    was_default = version in component.seen or version in component.named
    return not was_default and not any(fix.harm for fix in releases().lacking(name, version))
