"""Checks of the names of flags: with an unknown one a component does not start, and kubeadm waits for it in vain."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator
from functools import cache
from importlib.resources import files

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.suggest import did_you_mean
from mlops_infra.model.releases.data import minor_of, words_until

__all__ = ["check_flags"]


def check_flags(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Flags that the component of this release does not have."""
    version, kubeadm = cluster.versions.kubernetes, cluster.kubeadm
    for component, section, name, given in (
        ("kube-apiserver", "kubeadm", "api_server_args", kubeadm.api_server_args),
        ("kube-controller-manager", "kubeadm", "controller_manager_args", kubeadm.controller_manager_args),
        ("kube-scheduler", "kubeadm", "scheduler_args", kubeadm.scheduler_args),
        ("etcd", "kubeadm", "etcd_args", kubeadm.etcd_args),
        ("kubelet", "kubelet", "extra_args", cluster.kubelet.extra_args),
    ):
        for flag in given:
            known = _known(component, version)
            # Kubernetes, unlike etcd, reads `audit_log_path` as `audit-log-path`.
            if (flag if component == "etcd" else flag.replace("_", "-")) not in known:
                message = (
                    f"{component} of Kubernetes {minor_of(version)} has no flag `{flag}`, and does not start with it"
                )
                hint = did_you_mean(flag.removeprefix("experimental-"), known, cutoff=0.85) or "remove it"
                yield ConfigFinding((section, name, flag), message, hint, at_key=True)


@cache
def _known(component: str, version: str) -> frozenset[str]:
    data = tomllib.loads((files("mlops_infra.model.checks") / "component_flags.toml").read_text("utf-8"))[component]
    return frozenset(data["flags"].split()) - words_until(data.get("removed", {}), version)
