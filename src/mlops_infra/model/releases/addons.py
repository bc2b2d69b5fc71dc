"""The versions and images of add-ons, from the release.toml of each."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date
from functools import cache
from typing import Any

from mlops_infra.model.releases.data import addon_files, entries_up_to, parse_version, versions_with

__all__ = ["PYTHON", "addon_images", "components", "is_pinned", "pinned_digests", "supported_addons", "traits"]

PYTHON = "docker.io/library/python:3.13-slim"
"""The image that runs our own scripts in pods."""


@dataclass(frozen=True, slots=True)
class Component:
    """A table `versions.NAME` of a release.toml. docs/explanation/architecture.md describes its keys."""

    default: str
    title: str = ""
    supported: str = ""
    formerly_supported: Sequence[str] = ()
    source: str = ""
    oldest_kubernetes: str = ""
    ends: Mapping[str, date] = field(default_factory=dict)
    bounds: Mapping[str, str] = field(default_factory=dict)
    since: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    seen: Mapping[str, str] = field(default_factory=dict)
    named: Mapping[str, str] = field(default_factory=dict)
    files: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    files_at: str = ""
    mirror_folder: str = ""


@cache
def components() -> Mapping[str, Component]:
    """The components of all add-ons, by their names in `versions`."""
    tables = (pair for one in addon_files().values() for pair in one["versions"].items())
    return {name: Component(**{"title": name, **keys}) for name, keys in tables}


def traits(name: str, version: str) -> Mapping[str, Any]:
    """What differs between the versions of a component, such as its ports."""
    return next(entries_up_to(version, components()[name].since), {})


def addon_images(addon: str, versions: Any, parts: Iterable[str] | None = None) -> dict[str, str]:
    """The images of these parts of an add-on, or of all, by purpose. `versions` has the attributes of that section."""
    release, values = addon_files()[addon], {"python": PYTHON}
    for name in release["versions"]:
        values |= {name: getattr(versions, name), **traits(name, getattr(versions, name))}
    tables = (release["images"][part] for part in (release["images"] if parts is None else parts))
    return {purpose: image.format(**values) for table in tables for purpose, image in table.items()}


def pinned_digests() -> dict[str, str]:
    """The digests that a public source names for certain, by image with tag."""
    return {image: digest for one in addon_files().values() for image, digest in one.get("digests", {}).items()}


def supported_addons(kubernetes: str) -> dict[str, str]:
    """The supported release of each component that has one for this Kubernetes, and whose default is older."""
    number = parse_version(kubernetes) or ()
    return {
        name: one.supported
        for name, one in components().items()
        if one.supported and number >= (parse_version(one.oldest_kubernetes) or ())
    }


def is_pinned(name: str, version: str, kubernetes: str) -> bool:
    """Whether a user chose this version of a component: it is no default, and no release of `init` wrote it."""
    component = components()[name]
    default = versions_with(kubernetes).get(name, component.default)
    return version not in (default, component.supported, *component.formerly_supported)
