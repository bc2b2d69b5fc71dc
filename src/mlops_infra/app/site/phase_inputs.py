"""The inputs of phases besides cluster.yaml: secrets, release manifests, signing keys, and the user's files."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from mlops_infra.addons.catalogue import MANIFESTS, enabled
from mlops_infra.addons.monitoring.user_files import monitoring_files
from mlops_infra.app.backup.timer_inputs import scheduled_inputs
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import (
    GRAFANA_PASSWORD,
    LOG_PASSWORD,
    LOGIN_PASSWORD,
    RECORDED,
    STATS_PASSWORD,
    Generated,
    Inventor,
    generated_for,
    monitoring_sources,
    secret_sources,
)
from mlops_infra.app.site.secrets import resolve
from mlops_infra.app.site.signing_keys import signing_key
from mlops_infra.app.user_files.secrets_and_keys import image_digests
from mlops_infra.cache import cache_directory
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.limits import SECRET_BYTES
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.base import FileName
from mlops_infra.model.sections.timeouts import without_timeouts
from mlops_infra.model.site import Site
from mlops_infra.phases.context import AptKey, BackupInputs, LoggingInputs, MonitoringInputs, PhaseContext
from mlops_infra.phases.user_addons.inputs import Prepared
from mlops_infra.render.catalogue import IMAGES, artifact, fetch, version_key
from mlops_infra.render.parsed import as_json, cached

__all__ = ["config_copy", "phase_context"]


def phase_context(
    context: SiteContext, seed: str | None = None, generated: Generated | None = None, *, with_addons: bool = False
) -> PhaseContext:
    """Resolves secrets now, and writes none. Manifests and keys are fetched when a phase needs them, once per context.

    Without `generated` the phases are good to be read only. To apply them use `Platform.phase_inputs`, which has the
    secrets of the masters.
    """
    cluster, site = context.cluster, context.site
    generated = generated or generated_for(context, None, Inventor())
    secrets = {
        name: generated.secrets[name] if source.generate else resolve(source, name, site)
        for name, source in secret_sources(cluster).items()
    }
    logins = _mirror_logins(context, secrets)

    @cache
    def manifest(name: str) -> bytes:
        item = artifact(name, getattr(cluster.versions, version_key(name)), MANIFESTS)
        login = logins.get(urlsplit(cluster.mirrors.files or "").netloc)
        return as_json(fetch(item, cluster.mirrors, cache_directory() / "artifacts", login=login), parsed())

    def parsed() -> Path:
        return cache_directory() / "parsed"

    @cache
    def apt_key(key: AptKey) -> bytes:
        return signing_key(key, site.config.parent)

    monitoring = _monitoring(context, secrets) if cluster.monitoring.enabled else MonitoringInputs()
    logging = LoggingInputs()
    if cluster.logging.enabled:
        pipelines = tuple(_text(path, "logging.pipelines") for path in _paths(site, cluster.logging.pipelines))
        logging = LoggingInputs(secrets[LOG_PASSWORD], secrets["log-readers"], secrets["log-writers"], pipelines)
    known = {**secrets, **generated.secrets}
    kept = {name: one.reveal() for name, one in known.items() if name in RECORDED or name in generated.secrets}
    copies = {"cluster.yaml": Secret(config_copy(context)), "secrets.json": Secret(json.dumps(kept) + "\n")}
    if generated.replaces_key:
        copies["recipient"] = Secret(generated.recipient + "\n")
    backup = BackupInputs(own=generated.recipient)
    if cluster.backup.hosts_reach_copies:
        backup = scheduled_inputs(context, generated, secrets)
    password, digests = secrets[STATS_PASSWORD], _image_digests(context)
    files = {key: name for addon in enabled(cluster) for key, name in addon.files(cluster).items()}
    texts = {key: _text(referenced_path(site.config.parent, name), key) for key, name in files.items()}
    return PhaseContext(
        password, manifest, apt_key, copies, seed, monitoring, backup, logins, digests, logging, context.maintenance,
        _site_certificate(context), _addons(context, logins) if with_addons else None,
        secrets, texts, lambda key, make: cached(parsed(), key, make),
    )  # fmt: skip


def _site_certificate(context: SiteContext) -> dict[str, str]:
    if context.cluster.ingress.tls is None:
        return {}
    from mlops_infra.app.user_files.tls import site_certificate  # slow to import

    return site_certificate(context.cluster, context.site.config.parent)


def config_copy(context: SiteContext) -> str:
    """cluster.yaml as the masters record it."""
    return without_timeouts(context.edited or context.site.config.read_text("utf-8"))


def _addons(context: SiteContext, logins: Mapping[str, Secret]) -> tuple[Prepared, ...]:
    if not context.cluster.addons:
        return ()
    from mlops_infra.app.user_addons.helm import Helm  # most platforms do not pay for the import
    from mlops_infra.app.user_addons.prepare import prepare

    files = context.cluster.mirrors.files
    rendered = {one.declared.name: one for one in context.rendered}
    prepared = prepare(context.cluster, context.site, Helm(files, logins.get(urlsplit(files or "").netloc)))
    return tuple(rendered.get(one.declared.name, one) for one in prepared)


def _mirror_logins(context: SiteContext, secrets: Mapping[str, Secret]) -> dict[str, Secret]:
    return {
        host: Secret(f"{one.user}:{secrets[f'mirror-{host}'].reveal()}")
        for host, one in (context.cluster.mirrors.credentials or {}).items()
    }


def _image_digests(context: SiteContext) -> dict[str, str]:
    """Of the public registries those of the catalogue; of mirrored ones those that the site's file has.

    A mirror that was built from source has other content under the same tags.
    """
    mirrors = context.cluster.mirrors
    known = {i.reference: i.digest for i in IMAGES if i.digest and i.reference.split("/")[0] not in mirrors.registries}
    if mirrors.image_digests is None:
        return known
    path = referenced_path(context.site.config.parent, mirrors.image_digests)
    try:
        return {**known, **image_digests(_text(path, "mirrors.image_digests"))}
    except Unreadable as error:
        raise ConfigError(
            f"{path} does not contain digests of images",
            remedy="Copy files/image-digests.json from a mirror made with `mlops-infra mirror build --from upstream`.",
        ) from error


def _monitoring(context: SiteContext, secrets: Mapping[str, Secret]) -> MonitoringInputs:
    """Secrets and the user's files. Those with errors are left out: `Platform.plan` refuses to apply that."""
    files = monitoring_files(context.cluster, context.site.config.parent)
    named = {name: secrets[name] for name in monitoring_sources(context.cluster)}
    return MonitoringInputs(
        secrets[GRAFANA_PASSWORD], named | files.secrets, files.rules, files.dashboards, files.groups,
        secrets.get(LOGIN_PASSWORD, Secret("")),
    )  # fmt: skip


def _paths(site: Site, names: tuple[FileName, ...]) -> list[Path]:
    return [referenced_path(site.config.parent, name) for name in names]


def _text(path: Path, key: str) -> str:
    try:
        return read_text(path, SECRET_BYTES)
    except Unreadable as error:
        raise ConfigError(f"{path} {error}", remedy=f"Correct `{key}` in cluster.yaml, or create the file.") from error
