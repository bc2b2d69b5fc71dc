"""The `runtime` phase: containerd with its whole configuration, and kubelet, kubeadm and kubectl pinned and held."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from mlops_infra.core import (
    Change,
    Facts,
    Handler,
    Phase,
    Probe,
    ReadLink,
    Resource,
    Secret,
    Stat,
    Step,
    StepId,
)
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import host_needs
from mlops_infra.phases.adopted import kept
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.base_spec import base_spec_file, cri_settings
from mlops_infra.phases.host.declared import declared_file
from mlops_infra.phases.host.distribution_containerd import unless_distribution_containerd
from mlops_infra.phases.host.kubelet_flags import KubeletFlags, kubelet_flags
from mlops_infra.phases.host.node_packages import containerd_packages, kubernetes_packages
from mlops_infra.phases.host.proxy import proxy_environment
from mlops_infra.phases.host.running_node import JOINED, OnRunningNode, node_health, node_rollout, restart_kubelet
from mlops_infra.phases.host.toml import deep_merged, to_toml
from mlops_infra.phases.kubeadm.config import CRI_SOCKET, RESOLV_CONF, RESOLVED, flags_that_fit_the_host
from mlops_infra.phases.kubeadm.damaged import intact_manifests
from mlops_infra.phases.kubeadm.disk_thresholds import DiskThresholds
from mlops_infra.phases.kubeadm.managers import ManagerPolicies
from mlops_infra.phases.kubeadm.node_settings import node_settings
from mlops_infra.phases.kubeadm.releases import pause_image
from mlops_infra.resources import (
    File,
    LeftAlone,
    Missing,
    Packages,
    Symlink,
    UnitState,
    daemon_reload,
    restart_unit,
)

__all__ = ["CRI", "containerd_config", "hosts_toml", "registry_file", "runtime_phase"]

NAME = "runtime"
CRI = "io.containerd.grpc.v1.cri"

_CHECK_CONFIG = "containerd --config {} config dump >/dev/null"
"""Reads the file as containerd does at its start: a value of a wrong type is an error."""
_HEADER = "# Written by mlops-infra, whole. Add to it by `containerd.config` in cluster.yaml.\n"


@dataclass(frozen=True, slots=True)
class PodResolvConf:
    """The link at RESOLV_CONF: to systemd-resolved's list of real servers where it runs, else to /etc/resolv.conf."""

    title = "resolv.conf for pods"

    @property
    def id(self) -> str:
        return f"symlink:{RESOLV_CONF}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({Stat(RESOLVED), Stat(RESOLV_CONF), ReadLink(RESOLV_CONF)})

    def diff(self, facts: Facts) -> Change | None:
        resolved = facts.value(Stat(RESOLVED)) is not None
        return Symlink(RESOLV_CONF, RESOLVED if resolved else "/etc/resolv.conf").diff(facts)


def runtime_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """All nodes in parallel, except changes that restart containerd or the kubelet of a running node: see `rollout`."""
    steps = tuple(
        Step(NAME, host.name, _resources(cluster, host, context), needs=_needs(cluster, host)) for host in cluster.nodes
    )
    return Phase(NAME, "Container runtime and Kubernetes packages", steps, quorum=True, rollout=node_rollout(cluster))


def containerd_config(cluster: Cluster, host: Host | None = None) -> str:
    """config.toml: `containerd.config` merged over the defaults. containerd 1.7 and 2.x both read format version 2."""
    ours: dict[str, Any] = {
        "version": 2,
        "plugins": {
            CRI: {
                "sandbox_image": pause_image(cluster.versions.kubernetes),
                "containerd": {
                    "runtimes": {"runc": {"runtime_type": "io.containerd.runc.v2", "options": {"SystemdCgroup": True}}}
                },
                "cni": {"bin_dir": "/opt/cni/bin", "conf_dir": "/etc/cni/net.d"},
                "registry": {"config_path": "/etc/containerd/certs.d"},
            }
        },
    }
    if cluster.containerd.drop_net_raw:
        of_site = cluster.containerd.config.get("plugins", {}).get(CRI, {})
        ours = deep_merged(ours, {"plugins": {CRI: cri_settings(of_site)}})
    for addon in host_needs(cluster, host) if host else ():
        ours = deep_merged(ours, addon.containerd)
    return _HEADER + to_toml(deep_merged(ours, cluster.containerd.config))


def hosts_toml(registry: str, mirror: str, login: Secret | None = None) -> str:
    """certs.d/<registry>/hosts.toml: the mirror is tried first, then the registry itself.

    A mirror with a path below /v2 needs `override_path`, or containerd appends another /v2.
    `login` is `user:password`; containerd sends it as a header. The registry `_default` stands for all registries:
    without `server` containerd uses the one of the image.
    """
    upstream = "https://registry-1.docker.io" if registry == "docker.io" else f"https://{registry}"
    host: dict[str, Any] = {"capabilities": ["pull", "resolve"]}
    if urlsplit(mirror).path.strip("/"):
        host["override_path"] = True
    if login:
        host["header"] = {"authorization": f"Basic {b64encode(login.reveal().encode()).decode()}"}
    server = {} if registry == "_default" else {"server": upstream}
    return "# Written by mlops-infra.\n" + to_toml({**server, "host": {mirror: host}})


def _needs(cluster: Cluster, host: Host) -> frozenset[StepId]:
    """An API server gets its key before the flag that names it."""
    has_key = cluster.encrypts_secrets and host in cluster.hosts.masters
    return frozenset({StepId("hosts", host.name), *([StepId("encryption-key", host.name)] if has_key else [])})


def _resources(cluster: Cluster, host: Host, context: PhaseContext) -> tuple[Resource, ...]:
    restart = restart_unit("containerd.service")
    config = File(
        "/etc/containerd/config.toml", containerd_config(cluster, host), check=_CHECK_CONFIG, notifies=(restart,)
    )
    # Packages are held: an unattended upgrade of them has taken API servers down.
    containerd = unless_distribution_containerd(
        Packages("containerd", containerd_packages(cluster), hold=True, notifies=(restart,))
    )
    kubernetes = Packages("kubernetes", kubernetes_packages(cluster), hold=True, notifies=(restart_kubelet(),))
    flags = KubeletFlags(host.name, kubelet_flags(cluster, host), flags_that_fit_the_host(cluster))
    settings = node_settings(cluster, host)
    # kubeadm gives new nodes of an adopted cluster the settings of the others.
    configured = tuple(LeftAlone(one, JOINED) for one in settings) if cluster.is_adopted else settings
    # Before the configuration that names it.
    spec = (base_spec_file(restart),) if cluster.containerd.drop_net_raw else ()
    runtime = tuple(map(OnRunningNode, kept(host, (_unit_settings(cluster, restart), containerd, *spec, config))))
    managers = ManagerPolicies(configured[0], flags)
    # Before the flag that names their folder.
    thresholds = () if cluster.is_adopted else (DiskThresholds(cluster),)
    kubelet = tuple(map(OnRunningNode, (*thresholds, *kept(host, (kubernetes, flags, managers)), *configured)))
    registries = (
        registry_file(registry, mirror, context.mirror_logins)
        for registry, mirror in sorted(cluster.mirrors.registries.items())
    )
    crictl = f"runtime-endpoint: {CRI_SOCKET}\nimage-endpoint: {CRI_SOCKET}\ntimeout: 10\n"
    return (
        *intact_manifests(cluster, host),
        node_health(cluster, host, (*runtime, *kubelet)),
        *runtime,
        *kept(
            host,
            (*registries, UnitState("containerd.service", enabled=True, active=True), File("/etc/crictl.yaml", crictl)),
        ),
        *kubelet,
        *(() if cluster.is_adopted else (declared_file(flags, *settings),)),
        PodResolvConf(),
        *kept(host, (UnitState("kubelet.service", enabled=True),)),
    )


def registry_file(registry: str, mirror: str, logins: Mapping[str, Secret]) -> File:
    """The hosts.toml of one registry; only root can read it where it contains a login. `logins`: as `PhaseContext`."""
    login = logins.get(urlsplit(mirror).netloc)
    path, text = f"/etc/containerd/certs.d/{registry}/hosts.toml", hosts_toml(registry, mirror, login)
    if login is None:
        return File(path, text)
    return File(path, text, mode=0o600, sensitive=True, mask=(r'authorization = "Basic ([^"]*)"',))


def _unit_settings(cluster: Cluster, restart: Handler) -> Resource:
    """containerd's limit of open files and its proxy."""
    path = "/etc/systemd/system/containerd.service.d/mlops-infra.conf"
    limit = cluster.containerd.max_open_files
    lines = [] if limit is None else [f"LimitNOFILE={limit}\n"]
    # systemd expands `%`.
    lines += [
        f'Environment="{name}={value.replace("%", "%%")}"\n' for name, value in proxy_environment(cluster).items()
    ]
    if not lines:
        return Missing(path, notifies=(daemon_reload(), restart))
    return File(path, "# Written by mlops-infra.\n[Service]\n" + "".join(lines), notifies=(daemon_reload(), restart))
