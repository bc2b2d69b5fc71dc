"""Values in `kubelet.config` with which the kubelet does not start, or works less safely without a word.

Source: pkg/kubelet/apis/config/validation, pkg/kubelet/eviction and cmd/kubelet/app of Kubernetes 1.31.4 and 1.37.3.
`fields.py` reports values of another type; they are skipped here.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.suggest import did_you_mean
from mlops_infra.model.loading.tree import Keys, spell
from mlops_infra.model.sections.units import milliseconds_of, quantity_of

__all__ = ["DEFAULT_EVICTION", "check_kubelet"]

_AT: Keys = ("kubelet", "config")
_MOST = 2**31 - 1
_RANGES = {
    **dict.fromkeys(("imageGCHighThresholdPercent", "imageGCLowThresholdPercent"), (0, 100)),
    **dict.fromkeys(("healthzPort", "readOnlyPort", "port"), (0, 65535)),
    **dict.fromkeys(("iptablesDropBit", "iptablesMasqueradeBit"), (0, 31)),
    **dict.fromkeys(("eventBurst", "eventRecordQPS", "kubeAPIBurst", "kubeAPIQPS", "maxPods"), (0, _MOST)),
    **dict.fromkeys(("podsPerCore", "registryBurst", "registryPullQPS", "nodeLeaseDurationSeconds"), (0, _MOST)),
    "containerLogMaxFiles": (2, _MOST), "containerLogMaxWorkers": (1, _MOST), "maxParallelImagePulls": (1, _MOST),
    "nodeStatusMaxImages": (-1, _MOST), "oomScoreAdj": (-1000, 1000),
}  # fmt: skip
DEFAULT_EVICTION = {
    "memory.available": "100Mi", "nodefs.available": "10%", "nodefs.inodesFree": "5%", "imagefs.available": "15%",
    "imagefs.inodesFree": "5%",
}  # fmt: skip
"""The kubelet's defaults. It drops all of them when its configuration names a threshold."""
_SIGNALS = (
    *DEFAULT_EVICTION, "allocatableMemory.available", "pid.available", "containerfs.available",
    "containerfs.inodesFree",
)  # fmt: skip
_RESOURCES = ("cpu", "memory", "ephemeral-storage", "pid")
_ENFORCED = {
    "pods": "", "none": "", "system-reserved": "systemReservedCgroup", "kube-reserved": "kubeReservedCgroup",
    "system-reserved-compressible": "systemReservedCgroup", "kube-reserved-compressible": "kubeReservedCgroup",
}  # fmt: skip
"""With the field that each needs."""
_STOPS = "the kubelet does not start"

Config = Mapping[str, Any]


def check_kubelet(cluster: Cluster) -> Iterator[ConfigFinding]:
    config, flags = cluster.kubelet.config, cluster.kubelet.extra_args
    yield from _quantities(config)
    for check in (_numbers, _eviction, _needs, _enforced):
        yield from check(config, flags)
    is_systemd = "SystemdCgroup" not in str(cluster.containerd.config) and not cluster.is_adopted
    if config.get("cgroupDriver") == "cgroupfs" and is_systemd:
        message = "the kubelet would use the cgroup driver `cgroupfs`, and containerd uses `systemd`"
        yield ConfigFinding((*_AT, "cgroupDriver"), message, "remove it", warning=True)
    has_block = any(flag.startswith("node-cidr-mask-size") for flag in cluster.kubeadm.controller_manager_args)
    if _typed(config, "maxPods", 0) > 253 and not has_block and "." in cluster.network.pod_cidr:
        hint = "set `node-cidr-mask-size` in `kubeadm.controller_manager_args` before the cluster is built"
        yield ConfigFinding((*_AT, "maxPods"), "a node has addresses for 253 pods only", hint, warning=True)


def _typed(config: Config, name: str, default: Any) -> Any:
    """The value if it has the type of the default."""
    return config[name] if isinstance(config.get(name), type(default)) else default


def _numbers(config: Config, flags: Mapping[str, str]) -> Iterator[ConfigFinding]:
    for name, (least, most) in _RANGES.items():
        if not least <= _typed(config, name, least) <= most:
            allowed = f"at least {least}" if most == _MOST else f"between {least} and {most}"
            yield ConfigFinding((*_AT, name), f"{_STOPS} unless `{name}` is {allowed}")
    low, high = "imageGCLowThresholdPercent", "imageGCHighThresholdPercent"
    if (first := _typed(config, low, 80)) >= (second := _typed(config, high, 85)) and not any(
        "image-gc" in f for f in flags
    ):
        message = f"{_STOPS} unless `{low}` ({first}) is less than `{high}` ({second})"
        yield ConfigFinding((*_AT, low if low in config else high), message, "set both")
    part, whole = "shutdownGracePeriodCriticalPods", "shutdownGracePeriod"
    if milliseconds_of(_typed(config, part, "0")) > milliseconds_of(_typed(config, whole, "0")):
        yield ConfigFinding((*_AT, part), f"{_STOPS} if `{part}` is longer than `{whole}`, of which it is a part")


def _quantities(config: Config) -> Iterator[ConfigFinding]:
    if quantity_of(_typed(config, "containerLogMaxSize", "1Mi")) is None:
        yield ConfigFinding((*_AT, "containerLogMaxSize"), f"{_STOPS}: this is not a size such as 50Mi")
    for name, known in (
        *((name, _RESOURCES) for name in ("kubeReserved", "systemReserved")),
        *((name, _SIGNALS) for name in ("evictionHard", "evictionSoft", "evictionMinimumReclaim")),
    ):
        for key, value in _typed(config, name, {}).items():
            keys: Keys = (*_AT, name, key)
            if key not in known:
                hint = did_you_mean(key, known) or f"known: {', '.join(known)}"
                yield ConfigFinding(keys, f"{_STOPS}: `{name}` has no `{key}`", hint, at_key=True)
            elif isinstance(value, str):
                yield from _quantity(keys, value, takes_share=known is _SIGNALS)


def _quantity(keys: Keys, value: str, *, takes_share: bool) -> Iterator[ConfigFinding]:
    is_share = takes_share and re.fullmatch(r"[0-9]{1,3}(\.[0-9]*)?%", value) and float(value[:-1]) <= 100
    if not is_share and quantity_of(value) is None:
        also = ", or a share such as 10%" if takes_share else ""
        yield ConfigFinding(keys, f"{_STOPS}: `{value}` is not a quantity such as 500Mi{also}")
    elif value.endswith("m") and keys[-1] != "cpu":
        message = f"`{spell(keys)}` is less than a byte for each unit written: `m` means thousandths"
        yield ConfigFinding(keys, message, f"did you mean {value[:-1]}Mi?", warning=True)


def _eviction(config: Config, flags: Mapping[str, str]) -> Iterator[ConfigFinding]:
    for signal in _typed(config, "evictionSoft", {}):
        if signal not in _typed(config, "evictionSoftGracePeriod", {}):
            message = f"{_STOPS} without a grace period for `{signal}`"
            yield ConfigFinding((*_AT, "evictionSoft", signal), message, "add it to `evictionSoftGracePeriod`")
    hard, keys = config.get("evictionHard"), (*_AT, "evictionHard")
    if "eviction-hard" in flags:
        hard = dict.fromkeys(one.partition("<")[0].strip() for one in flags["eviction-hard"].split(","))
        keys = ("kubelet", "extra_args", "eviction-hard")
    if isinstance(hard, dict) and hard and not config.get("mergeDefaultEvictionSettings"):
        # Inodes are often left out, also by Kubernetes' own examples: they are named, but are no reason to warn.
        off = {name: value for name, value in DEFAULT_EVICTION.items() if name not in hard}
        if any(name.endswith(".available") for name in off):
            message = f"`{keys[-1]}` replaces all defaults: no pod is evicted for {', '.join(off)}"
            hint = "add " + ", ".join(f'`{name}: "{value}"`' for name, value in off.items())
            yield ConfigFinding(keys, message, hint, warning=True, at_key=True)


def _needs(config: Config, flags: Mapping[str, str]) -> Iterator[ConfigFinding]:
    if _typed(config, "maxParallelImagePulls", 1) > 1 and config.get("serializeImagePulls") is True:
        message = f"{_STOPS} with parallel pulls and `serializeImagePulls: true`"
        yield ConfigFinding((*_AT, "maxParallelImagePulls"), message)
    if config.get("systemCgroups") and not config.get("cgroupRoot") and "cgroup-root" not in flags:
        yield ConfigFinding((*_AT, "systemCgroups"), f"{_STOPS} with `systemCgroups` and no `cgroupRoot`")
    reserved = (*(_typed(config, name, {}).get("cpu") for name in ("kubeReserved", "systemReserved")),)
    has_cpu = any(reserved) or config.get("reservedSystemCPUs") or any("reserved" in flag for flag in flags)
    message = f"{_STOPS} with the CPU policy `static` and no reserved CPU"
    hint = 'add `kubeReserved: {cpu: "1"}`'
    if config.get("cpuManagerPolicy") == "static" and not has_cpu:
        yield ConfigFinding((*_AT, "cpuManagerPolicy"), message, hint)
    elif flags.get("cpu-manager-policy", config.get("cpuManagerPolicy")) == "static":
        amounts = [str(one) for one in reserved if one]
        for flag in ("kube-reserved", "system-reserved"):
            amounts += re.findall(r"\bcpu=([^,]+)", flags.get(flag, ""))
        has_set = config.get("reservedSystemCPUs") or flags.get("reserved-cpus")
        if not has_set and not any(re.search("[1-9]", amount) for amount in amounts):
            keys: Keys = (*_AT, "cpuManagerPolicy")
            if "cpu-manager-policy" in flags:
                keys = ("kubelet", "extra_args", "cpu-manager-policy")
            yield ConfigFinding(keys, message, hint, later=True)


def _enforced(config: Config, flags: Mapping[str, str]) -> Iterator[ConfigFinding]:
    given = _typed(config, "enforceNodeAllocatable", [])
    for index, name in enumerate(given):
        keys: Keys = (*_AT, "enforceNodeAllocatable", index)
        if not isinstance(name, str):
            continue
        if name not in _ENFORCED or name in given[:index] or (name == "none" and len(given) > 1):
            yield ConfigFinding(keys, f"{_STOPS} with `{name}` here", f"each once: {', '.join(_ENFORCED)}")
        elif (field := _ENFORCED[name]) and not (config.get(field) or any(f.endswith("-cgroup") for f in flags)):
            yield ConfigFinding(keys, f"{_STOPS} with `{name}` and no `{field}`", f"set `{field}`, or remove it")
