"""Whether the platform's backup key has a second copy. The masters keep a note of it for all workstations."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from shlex import quote

from mlops_infra.app.site.backup_keys import has_spare, key_state
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import recorded_key
from mlops_infra.app.site.record import record_of
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.core import Facts
from mlops_infra.engine.connect import in_threads
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.site import Site
from mlops_infra.phases.record_probes import COPIED_KEYS
from mlops_infra.transport import Transport

__all__ = ["lone_key", "note_copy_on_masters"]


def lone_key(cluster: Cluster, site: Site, facts: Mapping[str, Facts]) -> str:
    """The public key for which the platform encrypts its backups, if no second key or copy is known to open them.

    Otherwise, and while the platform has no key, it is empty. `facts` are the answers to KEY_PROBES, by host.
    """
    key = recorded_key(site, record_of(cluster, facts)) or key_state(cluster, site).public
    if not key or has_spare(cluster, site, key):
        return ""
    on_masters = (noted for answers in facts.values() for noted in (answers.value(COPIED_KEYS) or "").split())
    if key in on_masters:
        return ""
    return key


def note_copy_on_masters(context: SiteContext, transport: Transport, public: str) -> bool:
    """Adds a public key to COPIED_KEYS. Returns whether at least one master has it now."""
    file = quote(COPIED_KEYS.path)
    key = quote(public)
    script = f"umask 077\ngrep -qsxF {key} {file} || printf '%s\\n' {key} >>{file}\n"

    def tell(master: str) -> bool:
        try:
            with closing(transport.connect(targets_of(context)[master])) as session:
                return session.exchange("exec sh -s", script.encode(), deadline=20.0).rc == 0
        except InfraError:
            return False

    return any(in_threads(tell, (master.name for master in context.cluster.hosts.masters)))
