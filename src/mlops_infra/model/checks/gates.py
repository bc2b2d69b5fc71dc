"""Checks of the feature gates of Kubernetes: with a removed or a locked one a component does not start."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator, Mapping
from functools import cache
from importlib.resources import files

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys, spell
from mlops_infra.model.releases.data import minor_of, words_until

__all__ = ["check_gates"]

_TRUE = ("1", "t", "true")
"""What Go's strconv.ParseBool reads as true, in lower case."""


def check_gates(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Gates that this release has removed, or accepts only with the other value.

    An unknown name is only a warning: patch releases add gates.
    """
    version = cluster.versions.kubernetes
    release = f"Kubernetes {minor_of(version)}"
    for keys, gate, is_on in _given(cluster):
        is_unknown = gate not in _until("added", version)
        if is_unknown:
            message = f"the feature gate `{gate}` is not known for {release}, which may not start with it"
        elif gate in _until("removed", version):
            message = f"{release} has no feature gate `{gate}`, and does not start with it"
        elif f"{gate}={str(not is_on).lower()}" in _until("locked", version):
            message = f"{release} does not start with the feature gate `{gate}` {'on' if is_on else 'off'}"
        else:
            continue
        yield ConfigFinding(keys, message, f"remove it from `{spell(keys[:3])}`", warning=is_unknown, at_key=True)


def _given(cluster: Cluster) -> Iterator[tuple[Keys, str, bool]]:
    """Place, name and value of each gate in cluster.yaml. etcd has gates of its own."""
    kubeadm, kubelet = cluster.kubeadm, cluster.kubelet
    for section, name, flags in (
        ("kubeadm", "api_server_args", kubeadm.api_server_args),
        ("kubeadm", "controller_manager_args", kubeadm.controller_manager_args),
        ("kubeadm", "scheduler_args", kubeadm.scheduler_args),
        ("kubelet", "extra_args", kubelet.extra_args),
    ):
        if "emulated-version" in flags:
            continue  # it has the locks of an older release
        for pair in filter(None, flags.get("feature-gates", "").split(",")):
            gate, _, value = (part.strip() for part in pair.partition("="))
            yield (section, name, "feature-gates"), gate.removeprefix("kube:"), value.lower() in _TRUE
    for section, name, fields in (("kubelet", "config", kubelet.config), ("kubeadm", "kube_proxy", kubeadm.kube_proxy)):
        if isinstance(gates := fields.get("featureGates"), Mapping):
            for gate, value in gates.items():
                if isinstance(value, bool):  # `check_fields` reports the others
                    yield (section, name, "featureGates", gate), gate, value


@cache
def _until(table: str, version: str) -> frozenset[str]:
    """The entries of a table of feature_gates.toml, of all releases up to this one."""
    data = tomllib.loads((files("mlops_infra.model.checks") / "feature_gates.toml").read_text("utf-8"))[table]
    return words_until(data, version)
