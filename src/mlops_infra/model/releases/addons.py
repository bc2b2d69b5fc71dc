"""The supported releases of add-ons, from addon_releases.toml."""

from __future__ import annotations

import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date
from functools import cache
from importlib.resources import files

from mlops_infra.model.releases.data import parse_version

__all__ = ["Addon", "addons", "supported_addons"]


@dataclass(frozen=True, slots=True)
class Addon:
    """An add-on and its `supported` release, which needs `oldest_kubernetes`. `ends`: the end of life by minor."""

    title: str
    supported: str
    source: str
    oldest_kubernetes: str = ""
    ends: Mapping[str, date] = field(default_factory=dict)


@cache
def addons() -> Mapping[str, Addon]:
    """By name in `versions`: the add-ons whose default is older than their supported release."""
    data = tomllib.loads((files("mlops_infra.model.releases") / "addon_releases.toml").read_text("utf-8"))
    return {name: Addon(**fields) for name, fields in data.items()}


def supported_addons(kubernetes: str) -> dict[str, str]:
    """The supported release of each of `addons` that has one for this version of Kubernetes."""
    number = parse_version(kubernetes) or ()
    return {
        name: addon.supported
        for name, addon in addons().items()
        if number >= (parse_version(addon.oldest_kubernetes) or ())
    }
