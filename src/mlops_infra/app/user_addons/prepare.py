"""Turns `addons` of cluster.yaml into objects and archives. A mistake in one is its `problem`, and stops no other."""

from __future__ import annotations

import hashlib
import io
import json
import re
import tarfile
from base64 import b64encode
from collections.abc import Iterable, Iterator, Sequence
from functools import partial, reduce
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus

from mlops_infra.app.site.secrets import read_secret
from mlops_infra.app.user_addons.archive import files_in
from mlops_infra.app.user_addons.builtin_kinds import builtin_kinds
from mlops_infra.app.user_addons.files import manifests_of, merged_values, objects_in, values_of
from mlops_infra.app.user_addons.helm import Helm, cached
from mlops_infra.core import MASK
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.limits import ADDON_BYTES
from mlops_infra.model.loading.files import Unreadable, read_bytes
from mlops_infra.model.loading.kubernetes import kubernetes_documents
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.addons import Chart, UserAddon
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.user_addons.inputs import Prepared, PreparedChart
from mlops_infra.phases.user_addons.objects import can_be_read

__all__ = ["TEMPLATE_STOPS", "check_files", "prepare"]

TEMPLATE_STOPS = re.compile(r"execution error at|nil pointer evaluating|error calling (index|b64dec)|invalid value")
"""Helm's messages for `fail` and `required`, and for the use of a result that is missing."""
_ASKS_THE_CLUSTER = re.compile(rb'\blookup\s+["$.(]|\.Capabilities\.APIVersions')


def prepare(cluster: Cluster, site: Site, helm: Helm) -> tuple[Prepared, ...]:
    """In the order of the file. Helm runs only for a chart or values that this workstation has not seen."""
    declared, done = {addon.name: addon for addon in cluster.addons}, dict[str, Prepared]()
    for name in TopologicalSorter({addon.name: addon.needs for addon in cluster.addons}).static_order():
        addon = declared[name]
        try:
            if addon.chart:
                apis = builtin_kinds(cluster.versions.kubernetes)
                apis += _apis(one for other in addon.needs for one in done[other].objects)
                done[name] = _chart(addon, addon.chart, site, helm, (cluster.versions.kubernetes, apis))
            else:
                done[name] = Prepared(addon, manifests_of(addon, site.config.parent))
        except InfraError as error:
            done[name] = Prepared(addon, problem="; ".join(filter(None, (error.brief, error.details, error.remedy))))
    return tuple(done[name] for name in declared)


def check_files(cluster: Cluster, base: Path) -> Iterator[ConfigFinding]:
    """For `validate`: without downloads, so charts are not rendered."""
    for index, addon in enumerate(cluster.addons):
        key = "values" if addon.chart else "manifests"
        try:
            values_of(addon, base) if addon.chart else manifests_of(addon, base)
            key = "chart"
            if addon.chart and addon.chart.path:
                _local_digest(referenced_path(base, addon.chart.path), addon.chart.path)
        except ConfigError as error:
            yield ConfigFinding(("addons", index, key), error.brief, at_key=True)


def _chart(addon: UserAddon, chart: Chart, site: Site, helm: Helm, cluster: tuple[str, Sequence[str]]) -> Prepared:
    values = values_of(addon, site.config.parent)
    secrets: dict[str, Any] = {
        path: read_secret(source, f"{addon.name}: {path}", site).reveal() for path, source in addon.secrets.items()
    }
    for path, secret in secrets.items():
        values = merged_values(values, reduce(lambda inner, key: {key: inner}, reversed(path.split(".")), secret))
    archive, digest = _archive(addon, chart, site, helm)
    name, version = _identity(archive, chart.path or str(chart.name))

    def render() -> bytes:
        try:
            return _parsed(addon, helm.template(addon, archive, values, *cluster))
        except ConfigError as error:
            sources = " with ".join(filter(None, (chart.path or f"{name} {version}", ", ".join(addon.values))))
            problem = f"{sources}: {_hidden(error.brief, secrets.values())}"
            if TEMPLATE_STOPS.search(problem) and any(map(_ASKS_THE_CLUSTER.search, files_in(archive, "templates"))):
                return json.dumps(problem).encode()
            raise ConfigError(problem) from None

    rendered = json.loads(cached(("rendered", digest, addon.name, addon.namespace, values, cluster), render))
    objects, unrendered = ((), rendered) if isinstance(rendered, str) else (tuple(rendered), "")
    prepared = PreparedChart(name, version, digest, archive, values, partial(_installed, addon), unrendered)
    return Prepared(addon, objects, prepared)


def _archive(addon: UserAddon, chart: Chart, site: Site, helm: Helm) -> tuple[bytes, str]:
    """And a digest that is the same on every workstation."""
    base = site.config.parent
    if chart.path:
        path = referenced_path(base, chart.path)
        digest = _local_digest(path, chart.path)
        return cached(("folder", digest), partial(helm.package, path)) if path.is_dir() else path.read_bytes(), digest

    def pull() -> bytes:
        password = read_secret(chart.password, f"{addon.name}: password", site) if chart.password else None
        try:
            archive = helm.pull(chart, password, referenced_path(base, chart.ca_file) if chart.ca_file else None)
        except ConfigError as error:
            raise ConfigError(f"{chart.name} {chart.version} from {chart.repository}: {error.brief}") from None
        _identity(archive, str(chart.name))
        return archive

    archive = cached(("archive", chart.repository, chart.name, chart.version), pull)
    return archive, hashlib.sha256(archive).hexdigest()[:32]


def _local_digest(path: Path, label: str) -> str:
    if path.is_dir() and not (path / "Chart.yaml").is_file():
        raise ConfigError(f"{label} has no Chart.yaml")
    digest = hashlib.sha256()
    for file in sorted(path.rglob("*")) if path.is_dir() else (path,):
        name = file.relative_to(path).as_posix()
        # Bundles leave hidden files out, and git may change line ends.
        if file == path or (file.is_file() and "/." not in f"/{name}"):
            try:
                digest.update(name.encode() + b"\0" + read_bytes(file, ADDON_BYTES).replace(b"\r\n", b"\n"))
            except Unreadable as error:
                raise ConfigError(f"{Path(label, name)} {error}") from error
    return digest.hexdigest()[:32]


def _identity(archive: bytes, label: str) -> tuple[str, str]:
    """The name and version in its Chart.yaml."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            member = tar.extractfile(next(one for one in tar if re.fullmatch(r"[^/]+/Chart\.yaml", one.name)))
            (described,) = kubernetes_documents(member.read().decode("utf-8-sig") if member else "")
        return str(described["name"]), str(described["version"])
    except (tarfile.TarError, EOFError, OSError, StopIteration, ValueError, KeyError) as error:
        raise ConfigError(f"{label} is not the archive of a chart") from error


def _apis(objects: Iterable[Manifest]) -> list[str]:
    """What the definitions among the objects add, as `.Capabilities.APIVersions` has it."""
    specs = [one.get("spec") or {} for one in objects if one["kind"] == "CustomResourceDefinition"]
    groups = ((f"{spec.get('group')}/{v.get('name')}", spec) for spec in specs for v in spec.get("versions") or ())
    return sorted(
        {api for group, spec in groups for api in (group, f"{group}/{(spec.get('names') or {}).get('kind')}")}
    )


def _installed(addon: UserAddon, manifest: str) -> list[Manifest]:
    return list(json.loads(cached(("installed", addon.namespace, manifest), partial(_parsed, addon, manifest))))


def _parsed(addon: UserAddon, manifest: str) -> bytes:
    return json.dumps([*filter(can_be_read, objects_in(manifest, "its templates", addon.namespace))]).encode()


def _hidden(text: str, secrets: Iterable[str]) -> str:
    for secret in secrets:
        for spelling in (secret, b64encode(secret.encode()).decode(), quote_plus(secret), json.dumps(secret)[1:-1]):
            text = text.replace(spelling, MASK)
    return text
