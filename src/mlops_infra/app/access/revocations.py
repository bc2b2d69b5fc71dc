"""The grants that were revoked, kept where a restore does not take them back: on the workstation and beside the copies.

Each is an empty file with the grant's id in its name, so no writer can undo what another has noted. The withdrawn
keys of endpoints are noted in the same way, by their ids.
"""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.app.backup.copies import CopyResult, copy_revocations, open_copy_store
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.secrets import keep
from mlops_infra.errors import InfraError
from mlops_infra.model.site import Site
from mlops_infra.operations.copy_commands import REVOKED

__all__ = ["note_revoked", "read_revocations", "share_revocations"]


def note_revoked(site: Site, ids: Iterable[str]) -> None:
    # An operator can give a binding any label.
    for id_ in filter(str.isalnum, ids):
        keep(site, site.revoked / f"{id_}{REVOKED}", "")


def share_revocations(platform: Platform) -> tuple[CopyResult, ...]:
    """Copies this workstation's notes to all destinations. Returns those that have failed."""
    failed = []
    for place in platform.cluster.backup.copies:
        try:
            copy_revocations(open_copy_store(place, platform.context, platform.transport), platform.context.site)
        except InfraError as error:
            failed.append(CopyResult(place.name, error))
    return tuple(failed)


def read_revocations(platform: Platform) -> tuple[frozenset[str], tuple[str, ...]]:
    """Returns the ids that are noted here or at a destination, and the destinations that do not respond."""
    names, silent = {path.name for path in platform.context.site.revoked.glob(f"*{REVOKED}")}, []
    for place in platform.cluster.backup.copies:
        try:
            names.update(open_copy_store(place, platform.context, platform.transport).revoked())
        except InfraError:
            silent.append(place.name)
    return frozenset(name.removesuffix(REVOKED) for name in names), tuple(silent)
