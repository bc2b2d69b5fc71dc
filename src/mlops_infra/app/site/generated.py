"""Generated secrets and the platform's backup key: those of the masters, else of this workstation, else new ones."""

from __future__ import annotations

import secrets as randomness
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property

from mlops_infra.app.site.backup_keys import ensure_key, key_path, key_state, new_key
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import Record, ask_masters
from mlops_infra.app.site.secrets import keep, resolve
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.capabilities import HasInputs
from mlops_infra.phases.addon.registry import having
from mlops_infra.transport import Transport

__all__ = [
    "NEW_KEY",
    "RECORDED",
    "STATS_PASSWORD",
    "VOLUMES_PASSWORD",
    "Generated",
    "SecretGenerator",
    "existing_secret",
    "generated_for",
    "recorded_key",
    "secret_sources",
    "source_named",
]

STATS_PASSWORD = "lb-stats"  # noqa: S105 - the name of the secret, and of its file
VOLUMES_PASSWORD = "backup-volumes"  # noqa: S105 - as above
RECORDED = (STATS_PASSWORD, VOLUMES_PASSWORD, *(name for one in having(HasInputs) for name in one.recorded_secrets))
"""The secrets that the masters record whatever their source is. They also record every generated one."""
LASTING = (VOLUMES_PASSWORD, *(name for addon in having(HasInputs) for name in addon.lasting_secrets))
"""Stored data depends on these. They stay when their part is switched off."""
NEW_KEY = "the backup key"
_BYTES = 24
"""192 bits, 32 characters of URL-safe base64."""


class SecretGenerator:
    """Makes new secrets and a key pair in memory, each once.

    `stands_in`: fixed texts instead, for a plan that is only shown or saved: its digest must be the same everywhere.
    """

    def __init__(self, *, stands_in: bool = False) -> None:
        self._stands_in = stands_in
        self._made: dict[str, Secret] = {}

    def secret(self, name: str) -> Secret:
        text = f"new-{name}" if self._stands_in else randomness.token_urlsafe(_BYTES)
        return self._made.setdefault(name, Secret(text))

    @cached_property
    def key(self) -> tuple[str, Secret]:
        """The public and the private key."""
        return ("(the key that `up` creates)", Secret("")) if self._stands_in else new_key()


@dataclass(frozen=True, slots=True)
class Generated:
    """The values that a run uses. `recipient`: the platform's public backup key; empty if it has none yet."""

    secrets: Mapping[str, Secret]
    recipient: str = ""
    new: tuple[str, ...] = field(default=(), compare=False)
    """The names of those that exist nowhere yet, NEW_KEY among them."""
    private_key: Secret | None = field(default=None, compare=False)
    """Of a new `recipient`."""
    replaces_key: bool = False

    def store(self, site: Site, *, new: bool) -> None:
        """Makes this workstation's copies equal. `new`: also of new values, because a run is about to use them.

        Raises ConfigError rather than replace a private key.
        """
        if new and self.private_key is not None and not ensure_key(site, (self.recipient, self.private_key)):
            raise ConfigError("another command has created the backup key meanwhile", remedy="Run this one again.")
        for name, secret in self.secrets.items():
            if new or name not in self.new:
                keep(site, site.secrets / name, secret.reveal() + "\n")
        if self.recipient and (new or NEW_KEY not in self.new):
            keep(site, site.recipient, self.recipient + "\n")


def generated_for(
    context: SiteContext,
    record: Record | None,
    generator: SecretGenerator,
    rotate: Collection[str] = (),
    dropped: Collection[str] = (),
) -> Generated:
    """Writes nothing. `record`: None before the masters were asked. `rotate`: names of secrets that get a new value.
    `dropped`: public keys that are no recipients any more."""
    cluster, site = context.cluster, context.site
    secrets, new = {}, []
    for name, source in secret_sources(cluster).items():
        if source.generate:
            known = None if name in rotate else _known(name, site, record)
            secrets[name] = known or generator.secret(name)
            new += [] if known else [name]
    for name in LASTING:
        if name not in secret_sources(cluster) and (earlier := _known(name, site, record)):
            secrets[name] = earlier
    own, recorded = key_state(cluster, site).public, recorded_key(site, record)
    is_dropped = recorded in dropped
    recipient = own if is_dropped or not recorded else recorded
    if is_dropped and own in dropped:
        raise UsageError(
            f"{own} is the key of this workstation, which would take the place of the dropped one",
            remedy=f"Move {key_path(site)} to a safe place: earlier backups need it. Then run this again.",
        )
    if recipient is None and (is_dropped or cluster.backup.schedule.enabled or cluster.dumps_ml_database):
        public, private = generator.key
        return Generated(secrets, public, (*new, NEW_KEY), private, is_dropped)
    return Generated(secrets, recipient or "", tuple(new), None, is_dropped)


def existing_secret(context: SiteContext, transport: Transport, name: str) -> Secret:
    """The secret that `up` sets: a generated one is asked of the masters. Raises ConfigError if it does not exist."""
    source = source_named(context.cluster, name)
    if not source.generate:
        return resolve(source, name, context.site)
    record = ask_masters(context, transport)
    if found := _known(name, context.site, record):
        return found
    if record.silent and not record.secrets:
        raise ConfigError(
            f"the secret `{name}` is not on this workstation, and cannot be read from {', '.join(record.silent)}",
            remedy="mlops-infra hosts ping",
        )
    raise ConfigError(f"the secret `{name}` does not exist yet", remedy="`mlops-infra up` creates it")


def source_named(cluster: Cluster, name: str) -> SecretSource:
    """Raises UsageError if the platform has no such secret."""
    sources = secret_sources(cluster)
    if name not in sources:
        raise UsageError(f"There is no secret {name}", remedy=f"There are {', '.join(sources)}.")
    return sources[name]


def secret_sources(cluster: Cluster) -> dict[str, SecretSource]:
    """All secrets that `up` brings to the platform, by name."""
    found = {STATS_PASSWORD: cluster.lb.stats.password}
    volumes = {VOLUMES_PASSWORD: cluster.backup.volumes.password} if cluster.backup.saves_volumes else {}
    for addon in having(HasInputs):
        found |= addon.secrets(cluster) if addon.is_on(cluster) else {}
        # After those of the first add-on with volumes: in another order, `up` would rewrite the masters' record.
        found |= volumes if addon.has_volumes else {}
    found |= {f"mirror-{host}": one.password for host, one in (cluster.mirrors.credentials or {}).items()}
    for place in cluster.backup.copies if cluster.backup.hosts_reach_copies else ():
        if place.s3 is not None:
            found[f"backup-{place.name}-access-key"] = place.s3.access_key
            found[f"backup-{place.name}-secret-key"] = place.s3.secret_key
    return found


def _known(name: str, site: Site, record: Record | None) -> Secret | None:
    if record is not None and name in record.secrets:
        return record.secrets[name]
    with suppress(ConfigError):  # a missing or damaged copy
        return resolve(SecretSource(generate=True), name, site)
    return None


def recorded_key(site: Site, record: Record | None) -> str:
    """The platform's public backup key as the masters or this workstation have noted it; empty if neither has."""
    if record is not None and record.recipient:
        return record.recipient
    return site.recipient.read_text("utf-8", "replace").strip() if site.recipient.is_file() else ""
