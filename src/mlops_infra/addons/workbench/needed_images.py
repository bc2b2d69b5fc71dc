"""The timer with which a node keeps the images of the platform and of its endpoints when its disk is full."""

from __future__ import annotations

from mlops_infra.common.image_name import ImageName
from mlops_infra.core import Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.units import running_timer
from mlops_infra.render import render
from mlops_infra.resources import File

__all__ = ["image_pins"]

_UNIT = "mlops-infra-keep-images"
_SCRIPT = "/usr/local/lib/mlops-infra/keep-images"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Pin the images that must outlast a full disk
After=containerd.service

[Service]
Type=oneshot
ExecCondition=systemctl is-active --quiet containerd.service
ExecStart={_SCRIPT}
TimeoutStartSec=120
LogLevelMax=notice
SyslogLevel=notice
"""
_TIMER = """\
# Written by mlops-infra.
[Unit]
Description=Pin the images that must outlast a full disk

[Timer]
# The kubelet spares a new image for two minutes.
OnActiveSec=1
OnUnitInactiveSec=30
AccuracySec=5

[Install]
WantedBy=timers.target
"""


def image_pins(cluster: Cluster, context: PhaseContext, host: Host, listed: str) -> tuple[Resource, ...]:
    """`listed` is the file in which the node keeper names the images of users' pods."""
    images = {image for addon in addons(cluster) for image in addon.images(cluster, host)}
    images |= {f"{image}@{digest}" for image, digest in context.image_digests.items() if image in images}
    names = sorted({ImageName.of(image).pulled for image in images})
    script = render("workbench/keep-images.sh.j2", images=names, listed=listed)
    return File(_SCRIPT, script, mode=0o755), *running_timer(_UNIT, _SERVICE, _TIMER)
