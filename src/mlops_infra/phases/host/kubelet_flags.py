"""The flags of one node's kubelet: its name, its address, its drop-in folder, and those of `kubelet.extra_args`.

kubeadm writes them when the node joins, and never again.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Change, Facts, Handler, Kind, Probe, PutFile, ReadText, System
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.host.declared import DECLARED, declared_before
from mlops_infra.phases.host.running_node import JOINED, restart_kubelet
from mlops_infra.render import render
from mlops_infra.resources.text import transition

__all__ = ["FLAGS_FILE", "KubeletFlags", "drop_in_folder", "kubelet_flags", "kubelet_root"]

FLAGS_FILE = ReadText("/var/lib/kubelet/kubeadm-flags.env")
_NAME, _ADDRESS = "hostname-override", "node-ip"


def kubelet_flags(cluster: Cluster, host: Host) -> dict[str, str]:
    """The name is among them because the hostname of the machine may be another one, and may change."""
    flags = {_NAME: host.name, _ADDRESS: host.node_address}
    if not cluster.is_adopted:
        flags["config-dir"] = drop_in_folder(cluster)
    return flags | dict(cluster.kubelet.extra_args)


def drop_in_folder(cluster: Cluster) -> str:
    """The folder whose files the kubelet merges into its configuration. It does not start without it."""
    return cluster.kubelet.extra_args.get("config-dir") or "/etc/mlops-infra/kubelet"


def kubelet_root(cluster: Cluster) -> str:
    return cluster.kubelet.extra_args.get("root-dir", "/var/lib/kubelet")


@dataclass(frozen=True, slots=True)
class KubeletFlags:
    """These flags are in kubeadm's file. Its other flags stay. Not compared before the node has joined."""

    node: str
    declared: Mapping[str, str] = field(hash=False)
    of_join: Mapping[str, str] = field(default_factory=dict, hash=False)
    """More flags that a joining node gets. They are written only into a file that has lost its content."""

    id = "kubelet-flags"
    title = "flags of the kubelet"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({FLAGS_FILE, JOINED, DECLARED, System()})

    def diff(self, facts: Facts) -> Change | None:
        text, system = facts.value(FLAGS_FILE), facts.value(System())
        if text is None or facts.value(JOINED) is None:
            return None
        wanted = self.declared
        if not re.search(r'(?m)^KUBELET_KUBEADM_ARGS=(".*"|[^"\n]*)\s*$', text):
            text = 'KUBELET_KUBEADM_ARGS=""\n'  # empty or cut off
            wanted = {**self.of_join, **self.declared}
        has = dict(re.findall(r'--([\w-]+)=([^\s"]*)', text))
        if system is None or system.hostname.lower() == self.node:
            # The kubelet's default, which kubeadm leaves out.
            has.setdefault(_NAME, self.node)
        wrong = {name: value for name, value in wanted.items() if has.get(name) != value}
        before = declared_before(facts, self.id)
        gone = [name for name, value in before.items() if name not in self.declared and has.get(name) == value]
        if not wrong and not gone:
            return None
        kept = re.sub(rf' *--({"|".join(map(re.escape, (*wrong, *gone)))})=[^\s"]*', "", text)
        flags = " ".join(f"--{name}={value}" for name, value in wrong.items())
        new = re.sub(r'^(KUBELET_KUBEADM_ARGS="?) *', lambda found: f"{found[1]}{flags} ", kept, flags=re.MULTILINE)
        changes = wrong | dict.fromkeys(gone, "(none)")
        lines = (transition(f"--{name}", has.get(name, "(none)"), value) for name, value in changes.items())
        return Change(
            self.id, self.title, Kind.UPDATE, f"{', '.join(changes)} differ{'s' if len(changes) == 1 else ''}",
            (PutFile(FLAGS_FILE.path, new.encode()),), "\n".join(lines),
            (restart_kubelet(), *((self._new_address(wrong[_ADDRESS]),) if _ADDRESS in wrong else ())),
        )  # fmt: skip

    def _new_address(self, address: str) -> Handler:
        """After the restart of the kubelet, and before the node's health is checked."""
        script = render("hosts/new-address.sh.j2", node=self.node, address=address)
        return Handler("new-address", script, order=70, deadline=180, title="replace the pods with the old address")
