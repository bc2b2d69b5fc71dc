"""Takes the password of the backups of volumes from the bundle, if the workstation has another one."""

from __future__ import annotations

from collections.abc import Callable

from mlops_infra.app.backup.bundle import extract
from mlops_infra.app.restore.restore import RestorePlan
from mlops_infra.app.site.generated import VOLUMES_PASSWORD
from mlops_infra.app.site.record import SECRETS, secrets_in
from mlops_infra.app.site.secrets import keep
from mlops_infra.model.site import Site

__all__ = ["recover_volumes_password"]


def recover_volumes_password(plan: RestorePlan, site: Site, note: Callable[[str], None]) -> None:
    """Replaces the workstation's copy, and keeps that in another folder.

    A platform never changes this password. Another one comes from an `up` on bare hosts, and opens none of its backups.
    """
    path = site.secrets / VOLUMES_PASSWORD
    if not path.is_file():
        return
    entry = f"hosts/{plan.manifest.host}{SECRETS.path}"
    found = extract(plan.bundle, plan.keys, lambda name: name == entry)
    bundled = secrets_in(found.get(entry, b"").decode("utf-8", "replace")).get(VOLUMES_PASSWORD)
    own = path.read_text("utf-8", "replace")
    if bundled is None or bundled.reveal() == own.strip():
        return
    aside = site.directory / f"secrets-before-{plan.token}" / VOLUMES_PASSWORD
    keep(site, aside, own)
    keep(site, path, bundled.reveal() + "\n")
    note(f"· the backups of volumes are opened with the bundle's password. This workstation's is kept in {aside}")
