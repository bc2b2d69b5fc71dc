"""Takes the password of the backups of volumes from the bundle, if the workstation has another one."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from mlops_infra.app.site.generated import VOLUMES_PASSWORD
from mlops_infra.app.site.secrets import keep
from mlops_infra.core import Secret
from mlops_infra.model.site import Site

__all__ = ["recover_volumes_password"]


def recover_volumes_password(
    secrets: Mapping[str, Secret], token: str, site: Site, note: Callable[[str], None]
) -> None:
    """Replaces the workstation's copy by that among the bundle's `secrets`, and keeps it in a folder of this restore.

    A platform never changes this password. Another one comes from an `up` on bare hosts, and opens none of its backups.
    """
    path = site.secrets / VOLUMES_PASSWORD
    bundled = secrets.get(VOLUMES_PASSWORD)
    if bundled is None or not path.is_file():
        return
    own = path.read_text("utf-8", "replace")
    if bundled.reveal() == own.strip():
        return
    aside = site.directory / f"secrets-before-{token}" / VOLUMES_PASSWORD
    keep(site, aside, own)
    keep(site, path, bundled.reveal() + "\n")
    note(f"· the backups of volumes are opened with the bundle's password. This workstation's is kept in {aside}")
