"""`config pull`: cluster.yaml becomes the one that the masters record."""

from __future__ import annotations

import re
import time
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.app.change import Person
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.difference import difference
from mlops_infra.app.site.record import CONFIG_FILES, Applied, ask_masters, digest_of
from mlops_infra.app.site.recorded_values import recorded_values
from mlops_infra.app.site.running_values import note_values
from mlops_infra.app.site.secrets import keep
from mlops_infra.app.site.staleness import note_applied
from mlops_infra.common.files import replace_file
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.model.sections.timeouts import without_timeouts
from mlops_infra.transport import Transport

__all__ = ["Pulled", "pull_config"]


@dataclass(frozen=True, slots=True)
class Pulled:
    """`kept`: where the replaced file is; None if it was the applied one already."""

    applied: Applied
    kept: Path | None = None


def pull_config(context: SiteContext, transport: Transport, person: Person) -> Pulled:
    """Raises InfraError if no master has a copy, Declined."""
    site, record = context.site, ask_masters(context, transport)
    record.require(*CONFIG_FILES)
    if not record.config and record.silent:
        raise UnreachableError(
            f"cluster.yaml cannot be read from {', '.join(record.silent)}", remedy="mlops-infra hosts ping"
        )
    if not record.config:
        raise InfraError("the masters have no cluster.yaml: none was applied yet", remedy="mlops-infra up")
    own, applied, kept = site.config.read_text("utf-8"), record.history[-1], None
    if without_timeouts(own) != record.config:
        person.note(f"The masters' file was applied {applied.by}. From this file to theirs:")
        for line in difference(without_timeouts(own), record.config):
            person.note(f"  {line}")
        person.confirm(f"Replace {site.config.name}?")
        kept = site.directory / f"cluster-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}-{digest_of(own)[:8]}.yaml"
        keep(site, kept, own)
        timeouts = _timeouts_of(own)
        text = record.config.removesuffix("\n") + "\n" + timeouts if timeouts else record.config
        replace_file(site.config, text.encode("utf-8", "surrogateescape"))
    note_applied(site, record.config)
    if values := recorded_values(context, record):
        note_values(site, values)
    return Pulled(applied, kept)


def _timeouts_of(text: str) -> str:
    """What the masters' copy leaves out, with its comments."""
    rest = without_timeouts(text)
    size = len(text) - len(rest)
    starts = (line.start() for line in re.finditer("^", text, re.MULTILINE))
    return next((text[at : at + size] for at in starts if text[:at] + text[at + size :] == rest), "")
