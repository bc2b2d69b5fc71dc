"""Images arrive while packages are installed elsewhere and kubeadm works, in the order in which they are needed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.core import Change, Facts, Kind, Phase, Probe, PutFile, Shell, Stat
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.data import etcd_image
from mlops_infra.phases.addon.manifests import images_in
from mlops_infra.phases.host import runtime
from mlops_infra.phases.passes.manifests import manifests_in
from mlops_infra.render import render

__all__ = ["Prepull", "with_prepull"]

_JOINED = "/etc/kubernetes/kubelet.conf"
_SCRIPT = "/run/mlops-infra-prepull"
# By /bin/sh, because /run is mounted noexec. The pull of an interrupted run may still be active.
_START = f"""\
systemctl is-active --quiet mlops-infra-prepull ||
  systemd-run --quiet --collect --unit=mlops-infra-prepull /bin/sh {_SCRIPT}
"""
_HOMES = 3
"""How many nodes get the images of Deployments. The scheduler prefers nodes that have an image; on all nodes they
would count against the pull limits of public registries."""


@dataclass(frozen=True, slots=True)
class Prepull:
    """Pulls images in the background. Nothing waits for it, and nodes that have joined do not need it."""

    script: str
    started: str
    """A file that exists once the pull for this version was started."""

    id = "command:prepull"
    title = "images pulled in the background"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({Stat(_JOINED), Stat(self.started)})

    def diff(self, facts: Facts) -> Change | None:
        if any(facts.value(Stat(path)) is not None for path in (_JOINED, self.started)):
            return None
        actions = (PutFile(_SCRIPT, self.script.encode()), Shell(self.title, f"{_START}touch {self.started}\n"))
        return Change(self.id, self.title, Kind.RUN, "not started", actions)


def with_prepull(cluster: Cluster, phases: Iterable[Phase]) -> tuple[Phase, ...]:
    """The phases, where each node starts to pull what it will run as soon as its container runtime works."""
    phases = tuple(phases)
    kubernetes, homes = cluster.versions.kubernetes, {host.name for host in cluster.pod_nodes[:_HOMES]}
    daemons, others = _images(phases)

    def prepull(host: str) -> Prepull:
        text = render(
            "hosts/prepull.sh.j2",
            kubernetes=kubernetes, control_plane=cluster.role(host) == "master", etcd_image=etcd_image(kubernetes),
            images=(*daemons, *(others if host in homes else ())),
        )  # fmt: skip
        return Prepull(text, f"/var/lib/mlops-infra/prepull-{kubernetes}")

    return tuple(
        replace(phase, steps=tuple(replace(s, resources=(*s.resources, prepull(s.host))) for s in phase.steps))
        if phase.name == runtime.NAME
        else phase
        for phase in phases
    )


def _images(phases: Iterable[Phase]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The images of DaemonSets, and all others, in the order of the phases."""
    found: dict[str, bool] = {}
    for manifest in manifests_in(phases):
        for image in images_in(manifest):
            found[image] = found.get(image, False) or manifest["kind"] == "DaemonSet"
    return tuple(i for i, everywhere in found.items() if everywhere), tuple(i for i, e in found.items() if not e)
