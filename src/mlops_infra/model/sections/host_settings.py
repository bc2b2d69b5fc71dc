"""Settings of the hosts, and additional settings for kubelet, kubeadm and containerd."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import (
    CertificateName,
    FeatureGate,
    FlagName,
    HostOrAddress,
    KernelValue,
    ModuleName,
    Options,
    PackageName,
    PreflightError,
    ProxyExclusion,
    RemotePath,
    Settings,
    SysctlKey,
    Text,
    Url,
)

__all__ = ["Containerd", "ExtraVolume", "HostSettings", "Kubeadm", "Kubelet"]

_KUBELET_DEFAULTS = {
    # Pods cannot take this from the operating system, the kubelet and containerd.
    "systemReserved": {"cpu": "100m", "memory": "256Mi"},
    "kubeReserved": {"cpu": "100m", "memory": "512Mi"},
    # With the kubelet's 100Mi, a node without memory can stall instead of evicting a pod. The rest are the kubelet's
    # own thresholds, which it drops when one is named.
    "evictionHard": {
        "memory.available": "500Mi",
        "nodefs.available": "10%",
        "nodefs.inodesFree": "5%",
        "imagefs.available": "15%",
        "imagefs.inodesFree": "5%",
    },
}


class HostSettings(Section):
    swap: Literal["off", "keep"] = "off"
    """`off`: disabled permanently, also in fstab and systemd units. `keep`: not changed."""
    sysctls: dict[SysctlKey, KernelValue] = Field(default_factory=dict)
    """Kernel settings, merged into the default ones; values given here take precedence."""
    skip_sysctls: tuple[SysctlKey, ...] = ()
    """Default kernel settings that are not set, for hosts that share one kernel."""
    modules: tuple[ModuleName, ...] = ()
    """Additional kernel modules."""
    time_sync: Literal["auto", "timesyncd", "chrony", "none"] = "auto"
    """The service that synchronises the clock. `auto`: the one that a host has (chrony, ntpsec, OpenNTPD), or else
    systemd-timesyncd. `timesyncd` and `chrony` replace any other. `none`: managed by others."""
    time_servers: tuple[HostOrAddress, ...] = ()
    """NTP servers. Default: those of the distribution."""
    chrony_options: Options = ""
    """Command-line options of chronyd (DAEMON_OPTS in /etc/default/chrony), with `time_sync: chrony`."""
    extra_packages: tuple[PackageName, ...] = ()
    """Additional Debian packages."""
    http_proxy: Url | None = None
    """The proxy through which apt and containerd reach the internet. Mirrors, hosts, pods and Services are reached
    without it."""
    https_proxy: Url | None = None
    """The proxy for https URLs. Default: `http_proxy`."""
    no_proxy: tuple[ProxyExclusion, ...] = ()
    """More names, domains (`.example.com`), addresses and networks that are reached without the proxy."""
    proxy_for: Literal["downloads", "all"] = "downloads"
    """`all`: alerts, backups to S3 and the workbench's mirrors also go through the proxy, unless `no_proxy` names their
    server. `downloads`: these are reached directly."""
    unattended_upgrades: Literal["exclude", "leave"] = "exclude"
    """`exclude`: unattended upgrades skip the packages that this program installs. `leave`: not changed."""
    accept_expired_keys: tuple[Literal["kubernetes"], ...] = ()
    """Public repositories that are still used when their pinned signing key has expired. The workstation then verifies
    the index, and requires a signature from before the expiry; apt verifies each package against that index.
    It has no effect while the key is valid, or with `mirrors.apt`."""


class Containerd(Section):
    config: Settings = Field(default_factory=dict)
    """Merged recursively into the generated config.toml (version 2); values given here take precedence."""
    max_open_files: int | None = 1048576
    """`LimitNOFILE` of the systemd unit. All pods inherit it. With `null` it is the package's value, which gives them
    1024 with containerd 2."""
    drop_net_raw: bool = True
    """Containers start without the capability `NET_RAW`, with which a pod can pose as another pod of its node. A pod
    can still add it where the Pod Security level is `privileged`. It has no effect on `adopted` hosts."""
    allow_signals: bool | None = None
    """Sets `kernel.apparmor_restrict_unprivileged_unconfined` to 0 on nodes whose kernel has it, until containerd is
    2.3.8 or 2.4.3. With Ubuntu 26.04's value the processes of a container cannot signal each other. `true`: on all
    nodes. `false`: on none. Default: a node gets it before it joins, and one that runs without it is not changed."""


class Kubelet(Section):
    config: Settings = Field(default_factory=dict)
    """Fields of KubeletConfiguration, merged recursively into the generated ones. Five have a default, which a value
    replaces as a whole and `null` removes: `systemReserved` (100m and 256Mi), `kubeReserved` (100m and 512Mi),
    `evictionHard` (the kubelet's own, but 500Mi of memory), with the workbench and from Kubernetes 1.32 on
    `singleProcessOOMKill`, and with teams' own images `nodeStatusMaxImages` (0)."""
    extra_args: dict[FlagName, Text] = Field(default_factory=dict)
    """Command-line flags of the kubelet for settings that its configuration file does not support."""
    protect_platform: bool = True
    """True: the platform's own pods get the priority class `system-cluster-critical`. A kubelet that is short of memory
    or disk space then evicts only other pods, and the scheduler preempts other pods if no node has room for them."""

    def with_defaults(self, *, kills_single_processes: bool, hides_images: bool) -> Kubelet:
        """Returns these settings with the defaults of `config`, and without those of them that are `null`."""
        # When a notebook's cell runs out of memory, only its kernel is killed then, and not the whole notebook.
        defaults: dict[str, object] = {**_KUBELET_DEFAULTS, "singleProcessOOMKill": kills_single_processes or None}
        # A digest is as good as a login: containerd takes what it has cached for one, whichever registry names it.
        defaults["nodeStatusMaxImages"] = 0 if hides_images else None
        merged = {**defaults, **self.config}
        config = {name: value for name, value in merged.items() if value is not None or name not in defaults}
        return self.model_copy(update={"config": config})


class ExtraVolume(Section):
    """A file or directory of the masters that flags of the control plane name, such as an audit policy."""

    path: RemotePath
    """The path on the masters and in the pods. You create it on every master before `up`; one that joins later gets it
    from the others."""
    writable: bool = False
    """True: a directory for logs. It is created if it is missing."""


class Kubeadm(Section):
    ignore_preflight_errors: tuple[PreflightError, ...] = ()
    """Preflight errors of kubeadm that are ignored."""
    feature_gates: dict[FeatureGate, bool] = Field(default_factory=dict)
    """Feature gates of kubeadm itself."""
    cert_sans: tuple[CertificateName, ...] = ()
    """Additional names and addresses in the certificate of the API server, for instance `*.example.com`."""
    api_server_args: dict[FlagName, Text] = Field(default_factory=dict)
    """Command-line flags of the API server, without leading dashes."""
    controller_manager_args: dict[FlagName, Text] = Field(default_factory=dict)
    """Command-line flags of the controller manager."""
    scheduler_args: dict[FlagName, Text] = Field(default_factory=dict)
    """Command-line flags of the scheduler."""
    etcd_args: dict[FlagName, Text] = Field(default_factory=dict)
    """Command-line flags of etcd."""
    extra_volumes: tuple[ExtraVolume, ...] = ()
    """Mounted in the pods of the API server, the controller manager and the scheduler. Without it they see only their
    certificates, not other files of the master."""
    kube_proxy: Settings = Field(default_factory=dict)
    """Fields of KubeProxyConfiguration, merged recursively into the generated ones."""

    def node_prefix(self, version: int) -> int:
        """Returns the prefix length of one node's pod network, for this version of IP."""
        flag = "node-cidr-mask-size"
        text = self.controller_manager_args.get(flag) or self.controller_manager_args.get(f"{flag}-ipv{version}", "")
        if text.isdecimal():
            return int(text)
        return 24 if version == 4 else 64
