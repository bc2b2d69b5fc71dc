"""HAProxy's configuration on its way to the PROXY protocol: it is turned on after the controller, in a later phase."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import Change, Command, Facts, Probe, Shell
from mlops_infra.resources import File, Wrapper

__all__ = ["AsItIs", "ProxyOn"]

_IS_ON = Command("haproxy-proxied", "grep -qs ' send-proxy ' /etc/haproxy/haproxy.cfg")


@dataclass(frozen=True, slots=True)
class AsItIs(Wrapper):
    """`proxied` on a load balancer that uses the protocol, `resource` on all others."""

    proxied: File

    def probes(self) -> frozenset[Probe[Any]]:
        return self.resource.probes() | self.proxied.probes() | {_IS_ON}

    def diff(self, facts: Facts) -> Change | None:
        return (self.proxied if _is_on(facts) else self.resource).diff(facts)


@dataclass(frozen=True, slots=True)
class ProxyOn:
    """The load balancer uses the protocol. `wait`: a script that ends when the controller accepts it."""

    proxied: File
    wait: str = field(repr=False)

    id = "haproxy:proxy-protocol"
    title = "PROXY protocol in HAProxy"

    def probes(self) -> frozenset[Probe[Any]]:
        return self.proxied.probes() | {_IS_ON}

    def diff(self, facts: Facts) -> Change | None:
        if _is_on(facts) or (change := self.proxied.diff(facts)) is None:
            return None
        actions = (Shell("wait until the ingress controller accepts it", self.wait, 150), *change.actions)
        return replace(change, resource=self.id, title=self.title, reason="not in use yet", actions=actions)


def _is_on(facts: Facts) -> bool:
    answer = facts.value(_IS_ON)
    return answer is not None and answer.rc == 0
