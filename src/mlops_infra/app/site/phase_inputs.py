"""The inputs of phases besides cluster.yaml: secrets, release manifests, signing keys, and the user's files."""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from mlops_infra.app.backup.timer_inputs import scheduled_inputs
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.secrets import resolve
from mlops_infra.app.site.signing_keys import signing_key
from mlops_infra.cache import cache_directory
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.base import FileName
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.timeouts import without_timeouts
from mlops_infra.model.site import Site
from mlops_infra.phases.addons.monitoring.alertmanager import secret_name
from mlops_infra.phases.context import AptKey, BackupInputs, LoggingInputs, MonitoringInputs, PhaseContext
from mlops_infra.render.catalogue import IMAGES, artifact, fetch
from mlops_infra.render.parsed import as_json

__all__ = ["GRAFANA_PASSWORD", "LOG_PASSWORD", "STATS_PASSWORD", "phase_context"]

STATS_PASSWORD = "lb-stats"  # noqa: S105 - the name of the secret, and of its file
GRAFANA_PASSWORD = "grafana-admin"  # noqa: S105 - as above
LOG_PASSWORD = "log-store"  # noqa: S105 - as above


def phase_context(context: SiteContext, seed: str | None = None) -> PhaseContext:
    """Resolves secrets now. Manifests and keys are fetched when a phase needs them, once per context."""
    cluster, site = context.cluster, context.site
    password = resolve(cluster.lb.stats.password, STATS_PASSWORD, site)
    logins = {
        host: Secret(f"{one.user}:{resolve(one.password, f'mirror-{host}', site).reveal()}")
        for host, one in (cluster.mirrors.credentials or {}).items()
    }

    @cache
    def manifest(name: str) -> bytes:
        item = artifact(name, getattr(cluster.versions, name))
        login = logins.get(urlsplit(cluster.mirrors.files or "").netloc)
        return as_json(
            fetch(item, cluster.mirrors, cache_directory() / "artifacts", login=login), cache_directory() / "parsed"
        )

    @cache
    def apt_key(key: AptKey) -> bytes:
        return signing_key(key, site.config.parent)

    kept, monitoring = {STATS_PASSWORD: password.reveal()}, MonitoringInputs()
    sources = {STATS_PASSWORD: cluster.lb.stats.password}
    if cluster.monitoring.enabled:
        monitoring = _monitoring(context)
        kept[GRAFANA_PASSWORD] = monitoring.grafana_password.reveal()
        sources[GRAFANA_PASSWORD] = cluster.monitoring.grafana.password
    logging = LoggingInputs()
    if cluster.logging.enabled:
        random = SecretSource(generate=True)
        own = {LOG_PASSWORD: cluster.logging.password, "log-readers": random, "log-writers": random}
        found = {name: resolve(source, name, site) for name, source in own.items()}
        pipelines = tuple(_text(path, "logging.pipelines") for path in _paths(site, cluster.logging.pipelines))
        logging = LoggingInputs(found[LOG_PASSWORD], found["log-readers"], found["log-writers"], pipelines)
        kept |= {name: one.reveal() for name, one in found.items()}
        sources |= own
    copies = {
        "cluster.yaml": Secret(without_timeouts(context.edited or site.config.read_text("utf-8"))),
        "secrets.json": Secret(json.dumps(kept) + "\n"),
    }
    generated = [name for name, source in sources.items() if source.generate]
    backup = scheduled_inputs(context, generated) if cluster.backup.schedule.enabled else BackupInputs()
    digests = _image_digests(context)
    return PhaseContext(
        password, manifest, apt_key, copies, seed, monitoring, backup, logins, digests, logging, context.maintenance
    )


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
        found = json.loads(_text(path, "mirrors.image_digests"))
        valid = all(re.fullmatch(r"sha256:[0-9a-f]{64}", digest) for digest in found.values())
    except (AttributeError, TypeError, ValueError):
        valid = False
    if not valid:
        raise ConfigError(
            f"{path} does not contain digests of images",
            remedy="Copy files/image-digests.json from a mirror made with `mlops-infra mirror build --from upstream`.",
        )
    return {**known, **found}


def _monitoring(context: SiteContext) -> MonitoringInputs:
    """Secrets and the user's files. Raises ConfigError where one is missing or invalid."""
    settings, site = context.cluster.monitoring, context.site
    secrets = {}
    for receiver in settings.receivers:
        channels = {
            "email": receiver.email.password if receiver.email else None,
            "slack": receiver.slack.url if receiver.slack else None,
            "webhook": receiver.webhook.url if receiver.webhook else None,
            "pagerduty": receiver.pagerduty.routing_key if receiver.pagerduty else None,
        }
        for channel, source in channels.items():
            if source is not None:
                name = secret_name(receiver, channel)
                secrets[name] = resolve(source, name, site)
    return MonitoringInputs(
        resolve(settings.grafana.password, GRAFANA_PASSWORD, site),
        secrets,
        {path.name: _text(path, "monitoring.rules") for path in _paths(site, settings.rules)},
        {path.name: _dashboard(path) for path in _paths(site, settings.dashboards)},
    )


def _paths(site: Site, names: tuple[FileName, ...]) -> list[Path]:
    return [referenced_path(site.config.parent, name) for name in names]


def _text(path: Path, key: str) -> str:
    try:
        return path.read_text("utf-8")
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8 text"
        raise ConfigError(
            f"{path} cannot be read: {reason}", remedy=f"Correct `{key}` in cluster.yaml, or create the file."
        ) from error


def _dashboard(path: Path) -> str:
    text = _text(path, "monitoring.dashboards")
    try:
        json.loads(text)
    except ValueError as error:
        raise ConfigError(
            f"{path} is not a dashboard: {error}", remedy="Export it again from Grafana as JSON."
        ) from error
    return text
