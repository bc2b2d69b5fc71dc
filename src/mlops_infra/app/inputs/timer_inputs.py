"""Files for the masters' backup timer: public keys, keys of copy destinations, files of the workstation."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from mlops_infra.app.inputs.site_files import site_archive
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import VOLUMES_PASSWORD, Generated
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.limits import SECRET_BYTES
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.model.references import referenced_path
from mlops_infra.phases.context import BackupInputs

__all__ = ["scheduled_inputs"]


def scheduled_inputs(context: SiteContext, generated: Generated, known: Mapping[str, Secret]) -> BackupInputs:
    """The masters get only public keys, the platform's own first. `known`: all secrets by name.

    Raises ConfigError where a file is missing.
    """
    cluster, base = context.cluster, context.site.config.parent
    recipients = tuple(dict.fromkeys(filter(None, (generated.recipient, *cluster.backup.recipients))))
    if not cluster.backup.hosts_reach_copies:
        return BackupInputs(recipients, own=generated.recipient)
    secrets: dict[str, Secret] = {}
    texts: dict[str, str] = {}
    for place in cluster.backup.copies:
        if place.ssh is not None:
            secrets[f"{place.name}/identity"] = Secret(_read(referenced_path(base, place.ssh.identity), place.name))
        if place.s3 is not None:
            for kind in ("access-key", "secret-key"):
                secrets[f"{place.name}/{kind}"] = known[f"backup-{place.name}-{kind}"]
            if place.s3.ca_file:
                texts[f"{place.name}/ca"] = _read(referenced_path(base, place.s3.ca_file), place.name)
    site = site_archive(context, generated.secrets) if cluster.backup.schedule.enabled else b""
    return BackupInputs(recipients, secrets, texts, site, generated.recipient, known.get(VOLUMES_PASSWORD, Secret("")))


def _read(path: Path, place: str) -> str:
    try:
        return read_text(path, SECRET_BYTES)
    except Unreadable as error:
        raise ConfigError(
            f"backup.copies[{place}]: {path} {error}",
            cause="The hosts need a copy of this file.",
            remedy="Create the file, or correct cluster.yaml.",
        ) from error
