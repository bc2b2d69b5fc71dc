"""What the administrator still has to do after `up`: the DNS record, and the first grant."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from concurrent.futures import wait
from dataclasses import dataclass
from functools import partial

from mlops_infra.app.status import Status
from mlops_infra.common.threads import in_background
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import HasWebPages
from mlops_infra.phases.addon.registry import having

__all__ = ["MissingNames", "NextSteps", "next_steps", "platform_names"]

_LOOKUP_SECONDS = 2.0
"""A name server that does not respond must not delay the end of `up`."""


@dataclass(frozen=True, slots=True)
class MissingNames:
    """Names below `domain` that this machine does not resolve to `address`, which may itself be a DNS name."""

    domain: str
    address: str
    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class NextSteps:
    """`grant`: the arguments of the command that creates the first grant; empty if it is not needed."""

    dns: MissingNames | None = None
    grant: tuple[str, ...] = ()


def next_steps(cluster: Cluster, status: Status, *, has_changed: bool) -> NextSteps:
    """Names are not looked up when nothing has changed on a platform that is in use: that `up` stays fast."""
    is_unused = status.has_users is False
    dns = None
    if has_changed or is_unused:
        dns = _missing_names(cluster, status.web_address)
    return NextSteps(dns, _first_grant(cluster) if is_unused else ())


def platform_names(cluster: Cluster, more: Iterable[str] = ()) -> tuple[str, ...]:
    """The full names of the platform's own services below `ingress.domain`, and of the subdomains in `more`."""
    if not cluster.ingress.domain:
        return ()
    own = (name for addon in having(HasWebPages, cluster) for name in addon.subdomains(cluster))
    return tuple(f"{name}.{cluster.ingress.domain}" for name in (*own, *more))


def _first_grant(cluster: Cluster) -> tuple[str, ...]:
    if cluster.teams:
        return ("access", "kubeconfig", "--team", cluster.team_names[0])
    return ("access", "kubeconfig", "--role", "operator")


def _missing_names(cluster: Cluster, address: str) -> MissingNames | None:
    names = platform_names(cluster)
    if not names or not address:
        return None
    found = _look_up((address, *names))
    expected = found.get(address, frozenset())
    if all(found.get(name, frozenset()) & expected for name in names):
        return None
    return MissingNames(cluster.ingress.domain or "", address, names)


def _look_up(names: Iterable[str]) -> dict[str, frozenset[str]]:
    """The addresses of those names that resolve in time."""
    # getaddrinfo has no timeout, and the threads of a pool would be awaited when the program exits.
    lookups = {name: in_background(partial(socket.getaddrinfo, name, None, type=socket.SOCK_STREAM)) for name in names}
    done, _ = wait(lookups.values(), _LOOKUP_SECONDS)
    answers = {name: lookup.result() for name, lookup in lookups.items() if lookup in done and not lookup.exception()}
    return {name: frozenset(str(entry[4][0]) for entry in entries) for name, entries in answers.items()}
