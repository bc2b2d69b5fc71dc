"""Files of the workstation in a bundle: cluster.yaml and the files that belong to it.

Their paths in the bundle's `cluster/`: `cluster.yaml`, `known_hosts`, `secrets/NAME`, `files/PATH`, and `overlay.yaml`
of the lab. The masters' timer takes them from an archive on its master.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from mlops_infra.app.site.backup_keys import key_path
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import secret_sources
from mlops_infra.app.site.record import Record
from mlops_infra.app.site.ssh_targets import bastion_target, targets
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import spell
from mlops_infra.model.references import Reference, references_in
from mlops_infra.operations.packed import tar_of
from mlops_infra.phases.addon.registry import addons
from mlops_infra.transport.known_hosts import HostKey, read_known_hosts

__all__ = ["check_named", "site_archive", "site_files"]


def site_files(context: SiteContext, record: Record | None = None) -> dict[str, bytes]:
    """The contents of all these files, without the private key of backups and the keys for logging in.

    The generated secrets of `record` replace this workstation's copies.
    """
    site = context.site
    files = _described(context)
    if site.known_hosts.is_file():
        files["known_hosts"] = site.known_hosts.read_bytes()
    if site.secrets.is_dir():
        files |= {f"secrets/{p.name}": p.read_bytes() for p in site.secrets.iterdir() if p.is_file()}
    generated = {name for name, source in secret_sources(context.cluster).items() if source.generate}
    return files | _secret_files({n: one for n, one in (record or Record()).secrets.items() if n in generated})


def site_archive(context: SiteContext, secrets: Mapping[str, Secret]) -> bytes:
    """A tar of these files for the masters. `secrets`: the generated ones.

    Two workstations must produce the same bytes, or each `up` would replace the archive of the other. So it contains
    only what the platform needs, sorted, with one host key for each host.
    """
    files = _described(context) | _secret_files(secrets)
    if pins := _pins(context):
        files["known_hosts"] = pins
    return tar_of(dict(sorted(files.items())))


def _secret_files(secrets: Mapping[str, Secret]) -> dict[str, bytes]:
    return {f"secrets/{name}": f"{secret.reveal()}\n".encode() for name, secret in secrets.items()}


def _described(context: SiteContext) -> dict[str, bytes]:
    """cluster.yaml and the files that it names."""
    site = context.site
    base = site.config.parent
    # As text: git may check the file out with other line ends on another workstation.
    files = {"cluster.yaml": (context.edited or site.config.read_text("utf-8")).encode()}
    if site.lab and site.overlay.is_file():
        files["overlay.yaml"] = site.overlay.read_bytes()
    for one in references_in(context.cluster):
        for path in one.paths(base) if one.is_below_config and not one.is_login else ():
            if path.is_file() and path != key_path(site):
                files[f"files/{path.relative_to(base).as_posix()}"] = path.read_bytes()
    return files


def _pins(context: SiteContext) -> bytes:
    """Pinned host keys of this platform, without hosts whose keys are in cluster.yaml."""
    base = context.site.config.parent
    jump = bastion_target(context.cluster.ssh, base)
    reached = (*targets(context.cluster, base).values(), *([jump] if jump else []))
    known = read_known_hosts(context.site.known_hosts)
    names = {t.key_name for t in reached if not t.host_key and t.key_name in known}
    best = {name: min(known[name], key=_rank) for name in sorted(names)}
    return "".join(f"{name} {key.kind} {key.blob}\n" for name, key in best.items()).encode()


def _rank(key: HostKey) -> tuple[bool, str, str]:
    """`hosts trust` pins one key for each host; a known_hosts file written by hand may have several."""
    return key.kind != "ssh-ed25519", key.kind, key.blob


def check_named(context: SiteContext) -> None:
    """Raises ConfigError with all files and variables that cluster.yaml names and that are missing here."""
    missing: dict[str, list[str]] = {}
    for what, one in _missing_files(context.cluster, context.site.config.parent):
        missing.setdefault(what, []).append(spell(one.keys))
    if missing:
        raise ConfigError(
            f"{context.site.config} names {len(missing)} files or variables that are missing here",
            details="\n".join(f"{what}  ({', '.join(places)})" for what, places in missing.items()),
            cause="Bundles contain no environment variables, no files from other directories and no login keys.",
            remedy="Set the variables and create the files, or correct cluster.yaml; then run the same command again. "
            "To get the files that a bundle has, move cluster.yaml away: mlops-infra backup unpack BUNDLE --key FILE",
        )


def _missing_files(cluster: Cluster, base: Path) -> Iterator[tuple[str, Reference]]:
    for one in references_in(cluster):
        if _is_off(cluster, one):
            continue
        if not one.is_file and not os.environ.get(one.name):
            yield f"the environment variable {one.name}", one
        elif one.is_file and not one.paths(base):
            yield f"the file {one.name}", one


def _is_off(cluster: Cluster, one: Reference) -> bool:
    """Whether the reference belongs to a disabled component, which does not need it, or to an add-on: a restore
    leaves those as the backup has them."""
    if one.keys[0] in ("addons", *(addon.name for addon in addons() if not addon.is_on(cluster))):
        return True
    return one.keys[:2] == ("backup", "copies") and not cluster.backup.hosts_reach_copies
