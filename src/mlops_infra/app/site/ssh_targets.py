"""The SSH targets of the hosts in cluster.yaml, and the transport with this site's settings."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.secrets import resolve
from mlops_infra.core import Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.base import FileName
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.ssh import Bastion, Ssh
from mlops_infra.transport import Target
from mlops_infra.transport.ssh import USER_SSH_CONFIG, SshTransport

__all__ = ["AskPassword", "bastion_target", "targets", "targets_of", "transport_of"]

AskPassword = Callable[[str], Secret]
"""Asks the user for a password; its argument is the question, which names user and host."""


def transport_of(context: SiteContext, ask: AskPassword | None = None) -> SshTransport:
    """The SSH transport with this site's settings. Its slow imports start in the background."""
    source, site = context.cluster.ssh.sudo_password, context.site
    if source is not None:
        ask = lambda _: resolve(source, "sudo", site)  # noqa: E731
    # The lab's hosts have the addresses of real ones, so ~/.ssh/config does not apply to them.
    transport = SshTransport(site.known_hosts, ask, ssh_config=None if site.lab else USER_SSH_CONFIG)
    threading.Thread(target=transport.preload, daemon=True).start()
    return transport


def targets_of(context: SiteContext) -> dict[str, Target]:
    return targets(context.cluster, context.site.config.parent)


def targets(cluster: Cluster, base: Path) -> dict[str, Target]:
    """One target per host, in the order of cluster.yaml. `base` is its directory, for relative identity paths."""
    bastion = bastion_target(cluster.ssh, base)
    scale = cluster.timeouts.scale
    bastion = _slowed(bastion, scale) if bastion else None
    return {host.name: _slowed(_target(host, cluster.ssh, bastion, base), scale) for host in cluster.all_hosts}


def bastion_target(ssh: Ssh, base: Path) -> Target | None:
    """The bastion in cluster.yaml. Its login settings default to those of the hosts."""
    jump: Bastion | None = ssh.bastion
    if jump is None:
        return None
    return Target(
        name="bastion",
        address=jump.address,
        port=jump.port,
        user=jump.user or ssh.user,
        identity=_path(jump.identity or ssh.identity, base),
        agent=ssh.agent,
        sudo="root",
        host_key=jump.host_key,
        connect_timeout=ssh.connect_timeout,
    )


def _slowed(target: Target, scale: int) -> Target:
    return replace(target, connect_timeout=target.connect_timeout * scale, time_scale=scale)


def _target(host: Host, ssh: Ssh, bastion: Target | None, base: Path) -> Target:
    own = host.ssh
    return Target(
        name=host.name,
        address=host.address,
        port=own.port or ssh.port,
        user=own.user or ssh.user,
        identity=_path(own.identity or ssh.identity, base),
        agent=ssh.agent,
        sudo=own.sudo or ssh.sudo,
        host_key=own.host_key,
        bastion=bastion,
        connect_timeout=ssh.connect_timeout,
    )


def _path(name: FileName | None, base: Path) -> Path | None:
    if name is None:
        return None
    return referenced_path(base, name)
