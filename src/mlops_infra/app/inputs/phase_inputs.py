"""The inputs of phases besides cluster.yaml: secrets, release manifests, signing keys, and the user's files."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from mlops_infra.app.inputs.timer_inputs import scheduled_inputs
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import (
    RECORDED,
    STATS_PASSWORD,
    Generated,
    SecretGenerator,
    generated_for,
    secret_sources,
)
from mlops_infra.app.site.running_values import values_text
from mlops_infra.app.site.secrets import resolve
from mlops_infra.app.site.signing_keys import is_expired, signing_key
from mlops_infra.app.user_files.secrets_and_keys import image_digests
from mlops_infra.cache import cache_directory
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.files import Unreadable
from mlops_infra.model.omitted import KUBERNETES, Values, is_omitted
from mlops_infra.model.references import referenced_path, referenced_text
from mlops_infra.model.releases.addons import pinned_digests
from mlops_infra.model.releases.data import versions_with
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.timeouts import without_timeouts
from mlops_infra.phases.addon.capabilities import HasInputs
from mlops_infra.phases.addon.manifests import pinned_files
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.context import AptKey, PhaseContext
from mlops_infra.phases.record import FORMAT, VALUES_COPY, values_to_record
from mlops_infra.phases.user_addons.inputs import Prepared
from mlops_infra.render.catalogue import artifact, fetch, version_key
from mlops_infra.render.parsed import as_json, cached
from mlops_infra.resources import LocalIndex

__all__ = ["config_copy", "phase_context", "values_copy"]


def phase_context(
    context: SiteContext, seed: str | None = None, generated: Generated | None = None, *, with_addons: bool = False
) -> PhaseContext:
    """Resolves secrets now, and writes none. Manifests and keys are fetched when a phase needs them, once per context.

    Without `generated` the phases are good to be read only. To apply them use `Platform.phase_inputs`, which has the
    secrets of the masters.
    """
    cluster, site = context.cluster, context.site
    generated = generated or generated_for(context, None, SecretGenerator())
    secrets = {
        name: generated.secrets[name] if source.generate else resolve(source, name, site)
        for name, source in secret_sources(cluster).items()
    }
    logins = _mirror_logins(context, secrets)

    @cache
    def manifest(name: str) -> bytes:
        item = artifact(name, getattr(cluster.versions, version_key(name)), pinned_files(version_key(name)))
        login = logins.get(urlsplit(cluster.mirrors.files or "").netloc)
        return as_json(fetch(item, cluster.mirrors, cache_directory() / "artifacts", login=login), parsed())

    def parsed() -> Path:
        return cache_directory() / "parsed"

    @cache
    def apt_key(key: AptKey) -> bytes:
        return signing_key(key, site.config.parent)

    @cache
    def index_of(uri: str, key: AptKey) -> LocalIndex | None:
        if key.fingerprint is None or not is_expired(apt_key(key)):
            return None
        from mlops_infra.app.site.local_index import local_index  # most platforms do not pay for the import

        return local_index(uri, apt_key(key), key.fingerprint)

    known = {**secrets, **generated.secrets}
    kept = {name: one.reveal() for name, one in known.items() if name in RECORDED or name in generated.secrets}
    copies = {"cluster.yaml": Secret(config_copy(context)), "secrets.json": Secret(json.dumps(kept) + "\n")}
    copies[Path(VALUES_COPY).name] = Secret(values_text(values_copy(context)))
    copies["format"] = Secret(f"{FORMAT}\n")
    if generated.replaces_key:
        copies["recipient"] = Secret(generated.recipient + "\n")
    inputs = PhaseContext(
        secrets[STATS_PASSWORD],
        manifest,
        apt_key,
        copies,
        seed,
        backup=scheduled_inputs(context, generated, secrets),
        mirror_logins=logins,
        image_digests=_image_digests(context),
        maintenance=context.maintenance,
        addons=_addons(context, logins) if with_addons else None,
        secrets=secrets,
        cached=lambda key, make: cached(parsed(), key, make),
        local_index=index_of,
    )
    for addon in having(HasInputs, cluster):
        inputs = addon.with_inputs(cluster, inputs, site.config.parent)
    return inputs


def config_copy(context: SiteContext) -> str:
    """cluster.yaml as the masters record it."""
    return without_timeouts(context.edited or context.site.config.read_text("utf-8"))


def values_copy(context: SiteContext) -> Values:
    """Returns the values that the masters record with this run."""
    values = values_to_record(context.cluster, context.running, context.sections)
    # An interrupted upgrade leaves versions behind that follow Kubernetes. Recorded, they would count as pinned.
    for name, version in versions_with(values[KUBERNETES]).items():
        key = f"versions.{name}"
        is_due = is_omitted(context.document, key) and getattr(context.declared, name) == version
        if is_due and key in values and is_older(values[key], version):
            values[key] = version
    return values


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
    known = {image: one for image, one in pinned_digests().items() if image.split("/")[0] not in mirrors.registries}
    if mirrors.image_digests is None:
        return known
    path = referenced_path(context.site.config.parent, mirrors.image_digests)
    try:
        text = referenced_text(context.site.config.parent, mirrors.image_digests, "mirrors.image_digests")
        return {**known, **image_digests(text)}
    except Unreadable as error:
        raise ConfigError(
            f"{path} does not contain digests of images",
            remedy="Copy files/image-digests.json from a mirror made with `mlops-infra mirror build --from upstream`.",
        ) from error
