"""The effective configuration: all defaults included, secrets masked."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.recorded_values import open_running_site
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.defaults import ARRIVING, KEPT
from mlops_infra.model.omitted import filled, is_omitted, value_of
from mlops_infra.model.releases.addons import components, is_pinned
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.secret import MASK, SecretSource
from mlops_infra.model.sections.versions import tested_with

__all__ = ["effective", "effective_yaml", "schema_text", "valid_shape"]


def effective(cluster: Cluster) -> dict[str, Any]:
    """The cluster as plain values with the structure of cluster.yaml. Unset keys are omitted, secrets are masked."""
    # These would get their defaults if they were omitted.
    keys = [kept.key for kept in KEPT if kept.applies(cluster)]
    keys += [one.key for one in ARRIVING if one.declined_by is None]
    shown = filled(_plain(cluster), {key: None for key in keys if value_of(cluster, key) is None})
    shown["control_plane_endpoint"] = cluster.endpoint_name
    return {name: shown[name] for name in Cluster.model_fields if name in shown}


def effective_yaml(config: Path, lab: bool = False) -> tuple[str, SiteContext]:  # noqa: FBT001, FBT002 - `--lab`
    """The output of `config show`, a valid cluster.yaml. Versions that do not follow Kubernetes have a comment.

    Raises ConfigError like `open_site`.
    """
    from ruamel.yaml import YAML  # not needed by `validate`
    from ruamel.yaml.comments import CommentedMap

    site = open_running_site(config, lab=lab)
    yaml = YAML(typ="rt")
    yaml.width = 4096
    yaml.indent(mapping=2, sequence=4, offset=2)
    out = io.StringIO()
    shown = CommentedMap(effective(site.cluster))
    versions = shown["versions"] = CommentedMap(shown["versions"])
    kubernetes = versions["kubernetes"]
    for name, version in tested_with(kubernetes).items():
        is_named = not is_omitted(site.document, f"versions.{name}")
        if versions[name] != version and is_named and (name not in components() or is_pinned(name, versions[name])):
            versions.yaml_add_eol_comment(f"pinned; {version} was tested with this Kubernetes", name)
    # These two have no value that stands for their default.
    if site.cluster.security.firewall is None:
        shown.yaml_add_eol_comment(
            "`firewall` is omitted: it closes pods and the platform's ports, but no node ports", "security"
        )
    if site.cluster.network.policies is None and site.cluster.enforces_policies:
        shown.yaml_add_eol_comment("`policies` is omitted: they are enforced, unless `plan` says otherwise", "network")
    yaml.dump(shown, out)
    return out.getvalue(), site


def schema_text() -> str:
    """The output of `config schema`."""
    from mlops_infra.model import schema  # not needed by `validate`

    return schema.schema_text()


def _plain(value: Any) -> Any:
    if isinstance(value, SecretSource):
        given = {k: v for k, v in value.model_dump().items() if v not in (None, False)}
        return {**given, "value": MASK} if "value" in given else given
    if isinstance(value, Section):
        keys = zip(type(value).file_keys(), value, strict=True)
        values = {key: _plain(part) for key, (_, part) in keys if part is not None}
        # Omit empty `ssh` and `labels` of hosts.
        return {k: v for k, v in values.items() if v != {}} if isinstance(value, Host) else values
    if isinstance(value, dict):
        return {key: _plain(part) for key, part in value.items()}
    if isinstance(value, tuple | list):
        return [_plain(part) for part in value]
    if isinstance(value, int | float) and not isinstance(value, bool):
        # ruamel.yaml writes no subclasses, and those of the file keep their spelling.
        return int(value) if isinstance(value, int) else float(value)
    return value


def valid_shape(site: SiteContext) -> dict[str, Any]:
    """The output of `validate --json` for a valid file."""
    hosts = site.cluster.hosts
    return {
        "valid": True,
        "file": str(site.loaded.path),
        "overlay": str(site.loaded.overlay) if site.loaded.overlay else None,
        "cluster": site.cluster.name,
        "hosts": {"lb": len(hosts.lb), "masters": len(hosts.masters), "workers": len(hosts.workers)},
        "warnings": [w.as_object() for w in site.warnings],
    }
