"""The images that a release of kubeadm uses beside those of Kubernetes itself."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.mirror.versions import MirrorPlan
from mlops_infra.model.releases.data import etcd_image

__all__ = ["with_images_of"]


def with_images_of(kubeadm: Path, plan: MirrorPlan) -> MirrorPlan:
    """This plan with the versions of etcd, CoreDNS and pause that this kubeadm names. They change with patch releases.

    Raises MirrorError if it names none.
    """
    listed = run(
        [kubeadm, "config", "images", "list", "--kubernetes-version", f"v{plan.versions.kubernetes}"],
        what="ask kubeadm for its images",
    ).decode()
    tags = dict(re.findall(r"/(etcd|coredns|pause):v?(\S+)$", listed, re.MULTILINE))
    if len(tags) != 3:
        raise MirrorError("kubeadm does not name its images", details=listed, cause="an unknown release of Kubernetes")
    etcd = etcd_image(plan.versions.kubernetes).rpartition(":")[2].removeprefix("v") or tags["etcd"].partition("-")[0]
    versions = replace(
        plan.versions,
        etcd=etcd,
        etcd_image=tags["etcd"],
        coredns=tags["coredns"],
        pause=tags["pause"],
    )
    return replace(plan, versions=versions)
