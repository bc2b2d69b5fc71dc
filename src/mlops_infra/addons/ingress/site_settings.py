"""The ConfigMap of ingress-nginx, in which the site keeps settings of its own beside ours."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.addons.ingress.client_address import is_ours, merged_settings
from mlops_infra.addons.ingress.nginx import ACCESS_LOG, INGRESS_CONFIG
from mlops_infra.core import Absent, Change, Facts, Kind, Shell
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_leaves import differences
from mlops_infra.resources.api_objects import probe_of

__all__ = ["ObjectsWithSiteSettings"]

type Manifest = Mapping[str, Any]


def _differences(wanted: Manifest, found: Manifest) -> list[str]:
    """Compares an object. Of the ConfigMap's undeclared entries only those count that we have written earlier."""
    if probe_of(wanted) != INGRESS_CONFIG:
        return differences(wanted, found)
    declared = wanted.get("data") or {}
    entries = found.get("data") or {}
    lines = differences(wanted, {**found, "data": {key: entries[key] for key in declared if key in entries}})
    for key, value in entries.items():
        is_our_log_format = key == "log-format-upstream" and value == ACCESS_LOG[key]
        if key not in declared and (is_ours(key, value) or is_our_log_format):
            lines.append(f"data.{key}: no longer needed")
    return lines


@dataclass(frozen=True, slots=True)
class ObjectsWithSiteSettings(ApiObjects):
    """The objects of ingress-nginx. The site's entries in the ConfigMap stay, and so do its lines in our snippets."""

    owns_data: bool = False

    def diff(self, facts: Facts) -> Change | None:
        answered = {probe for probe in self.probes() if isinstance(facts.answer(probe), Mapping | Absent)}
        # Without any answer there is no cluster yet.
        if answered and INGRESS_CONFIG not in answered:
            reason = "its ConfigMap could not be read"
            script = f"echo '{reason}, and may have settings of the site: run mlops-infra up again'\nexit 1\n"
            return Change(self.id, self.title, Kind.UPDATE, reason, (Shell(self.title, script),))
        found = facts.value(INGRESS_CONFIG) or {}
        manifests = tuple(_with_site_settings(one, found.get("data") or {}) for one in self.manifests)
        return ApiObjects.diff(replace(self, manifests=manifests, compare=_differences), facts)


def _with_site_settings(manifest: Manifest, found: Mapping[str, str]) -> Manifest:
    if probe_of(manifest) != INGRESS_CONFIG:
        return manifest
    if data := merged_settings(manifest.get("data") or {}, found):
        return {**manifest, "data": data}
    return manifest
