"""The API's name in /etc/hosts of a node, which moves to a new address only when that address accepts connections."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.core import Change, Facts, Probe, ReadText, Shell
from mlops_infra.render import render
from mlops_infra.resources import HostsEntries, Wrapper

__all__ = ["EndpointEntry"]


@dataclass(frozen=True, slots=True)
class EndpointEntry(Wrapper):
    """A new load balancer is set up at the same time as this entry is changed. If that fails, the node must keep the
    address that works."""

    resource: HostsEntries
    name: str
    address: str
    port: int

    def probes(self) -> frozenset[Probe[Any]]:
        return self.resource.probes()

    def diff(self, facts: Facts) -> Change | None:
        change = self.resource.diff(facts)
        before = self._present_address(facts)
        if change is None or before is None or before == self.address:
            return change
        script = render("hosts/moved-endpoint.sh.j2", before=before, address=self.address, port=self.port)
        wait = Shell("wait until the new address of the API accepts connections", script, 330)
        return replace(change, actions=(wait, *change.actions))

    def _present_address(self, facts: Facts) -> str | None:
        for line in (facts.value(ReadText(self.resource.path)) or "").splitlines():
            words = line.partition("#")[0].split()
            if self.name in words[1:]:
                return words[0]
        return None
