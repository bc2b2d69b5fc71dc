"""The `hosts` phase: prepares every machine before Kubernetes or HAProxy is installed."""

from __future__ import annotations

from dataclasses import replace

from mlops_infra.core import FailurePolicy, Phase, Resource, Step
from mlops_infra.model.cluster import AUDIT_POLICY, Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.phases.addon.capabilities import added_to, host_needs
from mlops_infra.phases.adopted import kept
from mlops_infra.phases.context import AptKey, PhaseContext
from mlops_infra.phases.host.container_signals import NodeSysctls
from mlops_infra.phases.host.distribution import (
    DOCKER_KEY,
    DistributionRepository,
    base_packages,
    docker_repository,
    kubernetes_key,
    kubernetes_repository,
)
from mlops_infra.phases.host.mirror_logins import apt_logins
from mlops_infra.phases.host.moved_endpoint import EndpointEntry
from mlops_infra.phases.host.node_packages import later_packages
from mlops_infra.phases.host.proxy import apt_proxy
from mlops_infra.phases.host.time_sync import time_resources
from mlops_infra.phases.kubeadm.releases import minor_of
from mlops_infra.render import render
from mlops_infra.resources import (
    Directory,
    File,
    HostsEntries,
    KernelModules,
    Missing,
    Packages,
    SwapOff,
    Sysctls,
    daemon_reload,
)

__all__ = ["MODULES", "SYSCTLS", "endpoint_entries", "host_names", "hosts_phase"]

NAME = "hosts"

MODULES = ("overlay", "br_netfilter", "nf_conntrack")

SYSCTLS = {
    "net.ipv4.ip_forward": "1",
    "net.bridge.bridge-nf-call-iptables": "1",
    "net.bridge.bridge-nf-call-ip6tables": "1",
    # Outgoing connections must not use node ports as their source port.
    "net.ipv4.ip_local_reserved_ports": "30000-32767",
    "fs.inotify.max_user_instances": "8192",
    "fs.inotify.max_user_watches": "524288",
    # The kubelet requires these with protectKernelDefaults (CIS 4.2.6).
    "kernel.panic": "10",
    "kernel.panic_on_oops": "1",
    "vm.overcommit_memory": "1",
    "vm.panic_on_oom": "0",
    "kernel.keys.root_maxkeys": "1000000",
    "kernel.keys.root_maxbytes": "25000000",
}

_KEPT = ("containerd.io", "kubelet", "kubeadm", "kubectl", "kubernetes-cni", "cri-tools", "haproxy", "keepalived")
_CLOUD_INIT_HOSTS = "/etc/cloud/templates/hosts.debian.tmpl"
"""With `manage_etc_hosts` cloud-init writes /etc/hosts from this file at each boot, on Debian and Ubuntu."""
_UNATTENDED_AT = "/etc/apt/apt.conf.d/52mlops-infra"
_NEEDRESTART_AT = "/etc/needrestart/conf.d/mlops-infra.conf"
_UNATTENDED = f"""\
// Written by mlops-infra: unattended upgrades leave these packages alone.
Unattended-Upgrade::Package-Blacklist {{
{"".join(f'  "^{name.replace(".", "[.]")}$";{chr(10)}' for name in _KEPT)}}};
"""
_NEEDRESTART = """\
# Written by mlops-infra: an apt run must not restart what carries the cluster.
$nrconf{override_rc}{qr(^(containerd|kubelet|haproxy|keepalived)\\.service$)} = 0;
"""
_NEEDRESTART_NVIDIA_AT = "/etc/needrestart/conf.d/mlops-infra-nvidia.conf"
_NEEDRESTART_NVIDIA = """\
# Written by mlops-infra: a restart of Fabric Manager aborts CUDA jobs, or breaks NCCL until the next reboot.
$nrconf{override_rc}{qr(^(nvidia-|nvsm|dcgm))} = 0;
"""
_NO_SLEEP_AT = "/etc/systemd/sleep.conf.d/mlops-infra.conf"
_NO_SLEEP = """\
# Written by mlops-infra: a desktop suspends a machine at which nobody types, also while pods work.
[Sleep]
AllowSuspend=no
AllowHibernation=no
AllowSuspendThenHibernate=no
AllowHybridSleep=no
"""
_KUBELET_SWAP_AT = "/etc/systemd/system/kubelet.service.d/mlops-infra-swap.conf"
_KUBELET_SWAP = """\
# Written by mlops-infra: the kubelet does not start while swap is on, whatever has turned it on.
[Service]
ExecStartPre=-/sbin/swapoff -a
"""


def hosts_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Repositories, packages, kernel settings, swap, sleep, /etc/hosts and time, on all hosts in parallel."""
    repositories = _repositories(cluster, context)
    steps = tuple(Step(NAME, host.name, _resources(cluster, host, repositories, context)) for host in cluster.all_hosts)
    return Phase(NAME, "Host preparation", steps, FailurePolicy(0.5))


def endpoint_entries(cluster: Cluster) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """The line for /etc/hosts: the endpoint's address and name. None where the endpoint is an address, or where DNS
    knows the load balancer."""
    if is_address(cluster.endpoint_name) or not is_address(cluster.endpoint_address):
        return ()
    return ((cluster.endpoint_address, (cluster.endpoint_name,)),)


def host_names(entries: tuple[tuple[str, tuple[str, ...]], ...]) -> tuple[HostsEntries, HostsEntries]:
    """These lines in /etc/hosts, also after cloud-init has written it again."""
    return HostsEntries(entries), HostsEntries(entries, _CLOUD_INIT_HOSTS, is_optional=True)


def _endpoint_names(cluster: Cluster) -> tuple[Resource, ...]:
    entries = endpoint_entries(cluster)
    own, of_cloud_init = host_names(entries)
    if not entries or not cluster.hosts.lb:
        return own, of_cloud_init
    return EndpointEntry(own, cluster.endpoint_name, cluster.endpoint_address, cluster.endpoint_port), of_cloud_init


def _repositories(cluster: Cluster, context: PhaseContext) -> tuple[DistributionRepository, ...]:
    if cluster.mirrors.apt:
        return tuple(
            DistributionRepository(m.name, m.url, context.apt_key(AptKey(m.key_file, m.fingerprint)))
            for m in cluster.mirrors.apt
        )
    minor = f"1.{minor_of(cluster.versions.kubernetes)}"
    key = kubernetes_key(minor)
    kubernetes = kubernetes_repository(minor, context.apt_key(key))
    if kubernetes.name in cluster.host.accept_expired_keys:
        kubernetes = replace(kubernetes, index=context.local_index(kubernetes.uri, key))
    return kubernetes, docker_repository(context.apt_key(DOCKER_KEY))


def _resources(
    cluster: Cluster, host: Host, repositories: tuple[DistributionRepository, ...], context: PhaseContext
) -> tuple[Resource, ...]:
    settings, is_node = cluster.host, cluster.role(host.name) != "lb"
    repositories = repositories if is_node or cluster.mirrors.apt else ()
    # A minimal Debian has no CAs, and could not read these repositories.
    has_https = any(one.uri.startswith("https:") for one in repositories)
    resources: list[Resource] = [
        Directory("/var/lib/mlops-infra", mode=0o700),
        *kept(
            host,
            (
                *_endpoint_names(cluster),
                apt_logins(cluster.mirrors.apt, context.mirror_logins),
                *apt_proxy(cluster),
                *([Packages("certificates", {"ca-certificates": None})] if has_https else ()),
                *repositories,
            ),
        ),
    ]
    if settings.unattended_upgrades == "exclude":
        resources += [
            File(_UNATTENDED_AT, _UNATTENDED),
            File(_NEEDRESTART_AT, _NEEDRESTART),
        ]
    else:
        resources += [Missing(_UNATTENDED_AT), Missing(_NEEDRESTART_AT)]
    if is_node:
        # Also with `unattended_upgrades: leave`, because `hosts patch` runs needrestart too.
        resources.append(File(_NEEDRESTART_NVIDIA_AT, _NEEDRESTART_NVIDIA))
    names = (*base_packages(cluster.role(host.name)), *settings.extra_packages)
    # An adopted node may have kubelet and containerd without a package.
    along = {} if host.adopted else later_packages(cluster, is_node=is_node)
    resources.append(Packages("base", dict.fromkeys(names), along=along))
    system: list[Resource] = [File(_NO_SLEEP_AT, _NO_SLEEP)]
    if is_node:
        modules = tuple(dict.fromkeys((*MODULES, *settings.modules)))
        more = {key: value for one in host_needs(cluster, host) for key, value in one.sysctls.items()}
        sysctls = NodeSysctls(
            {**SYSCTLS, **more, **settings.sysctls},
            settings.skip_sysctls,
            containerd=cluster.versions.containerd,
            allow_signals=cluster.containerd.allow_signals,
        )
        system += [KernelModules(modules), sysctls]
        if settings.swap == "off":
            system += [SwapOff(), File(_KUBELET_SWAP_AT, _KUBELET_SWAP, notifies=(daemon_reload(),))]
        system += added_to(NAME, cluster, context)
    elif settings.sysctls:
        system.append(Sysctls(settings.sysctls, settings.skip_sysctls))
    if cluster.role(host.name) == "master":
        # Also without `security.audit`: an API server that still has the flag would not start without the file.
        system.append(File(AUDIT_POLICY, render("kubeadm/audit-policy.yaml.j2")))
    return (*resources, *kept(host, (*system, *time_resources(cluster.host))))
