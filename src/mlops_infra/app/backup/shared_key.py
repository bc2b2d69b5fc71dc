"""Whom a backup from a workstation is for: also the keys that the masters record, whichever workstation it is."""

from __future__ import annotations

from contextlib import closing, suppress
from shlex import quote
from typing import Any

from mlops_infra.app.site.backup_keys import recipients
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import BACKUP_FILES, Record
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.engine.connect import in_threads
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.phases.record_probes import RECIPIENT
from mlops_infra.transport import Transport

__all__ = ["shared_recipients"]


def shared_recipients(context: SiteContext, transport: Transport, record: Record) -> list[Any]:
    """The public keys for a new backup. If the platform has no key yet, this workstation's becomes it.

    Raises InfraError if the masters' keys are unknown: colleagues could not open such a backup.
    """
    record.require(*BACKUP_FILES)
    if record.silent and not record.members and not record.recipient:
        raise UnreachableError(
            f"the public keys for backups cannot be read from {', '.join(record.silent)}",
            remedy="mlops-infra hosts ping",
        )
    keys = recipients(context.cluster, context.site, filter(None, (record.recipient, *record.others)))
    file = quote(RECIPIENT.path)
    script = f"umask 077\n[ -s {file} ] || printf '%s\\n' {quote(str(keys[0]))} >{file}\n"

    def tell(master: str) -> None:
        # The backup matters more, and the next one tries again.
        with suppress(InfraError), closing(transport.connect(targets_of(context)[master])) as session:
            session.exchange("exec sh -s", script.encode(), deadline=20.0)

    in_threads(tell, () if record.recipient else record.members)
    return keys
