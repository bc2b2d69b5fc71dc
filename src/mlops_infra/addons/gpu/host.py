"""The `gpu-hosts` phase: NVIDIA's toolkit, the driver's hold and persistence, the plugin's settings, and metrics."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from mlops_infra.addons.gpu.driver import HOLD, NOTE_HOLDS, PLUGIN_SETTINGS, TOOLKIT
from mlops_infra.core import FailurePolicy, Handler, Phase, Resource, Rollout, Stat, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import PackageSource
from mlops_infra.phases.context import TEXTFILES, AptKey, PhaseContext
from mlops_infra.phases.host.distribution import DistributionRepository
from mlops_infra.phases.host.running_node import JOINED, OnRunningNode, addon_health
from mlops_infra.phases.units import running_service
from mlops_infra.render import to_yaml
from mlops_infra.resources import Directory, File, Packages, restart_unit

__all__ = [
    "PERSISTENCE_UNIT",
    "RESTART_PLUGIN",
    "SOURCE",
    "gpu_hosts",
    "hosts_phase",
    "is_managed",
    "resource_of",
]

NAME = "gpu-hosts"
SOURCE = PackageSource(
    "nvidia-container-toolkit",
    "https://nvidia.github.io/libnvidia-container/stable/deb/{arch}",
    AptKey("https://nvidia.github.io/libnvidia-container/gpgkey", "C95B321B61E88C1809C4F759DDCAE044F796ECB0"),
    {TOOLKIT: "nvidia_toolkit"},
)
_PLUGIN = "crictl ps -q --label io.kubernetes.container.name=nvidia-device-plugin-ctr"
RESTART_PLUGIN = f"{_PLUGIN} | xargs -r crictl stop --timeout 10"
"""The kubelet starts it again. Pods keep their GPUs meanwhile."""
_RESTART_AND_WAIT = f"""\
[ -n "$({_PLUGIN})" ] || exit 0
{RESTART_PLUGIN}
for _ in $(seq 90); do sleep 1; [ -z "$({_PLUGIN})" ] || break; done
# Until the kubelet has reported it.
sleep 3
"""
_UNIT, _SCRIPT = "mlops-infra-gpu.service", "/usr/local/lib/mlops-infra/mlops-infra-gpu"
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Metrics of the GPUs

[Service]
ExecStart={_SCRIPT} {TEXTFILES}/gpu.prom
ExecStopPost=rm -f {TEXTFILES}/gpu.prom
Restart=always
RestartSec=15

[Install]
WantedBy=multi-user.target
"""
PERSISTENCE_UNIT = "mlops-infra-gpu-persistence.service"
_PERSISTENCE = """\
# Written by mlops-infra: without persistence each program initialises all idle GPUs anew, which can take half a minute.
[Unit]
Description=Persistence mode of the GPUs
After=nvidia-persistenced.service

[Service]
# A broken driver must hold up neither the boot nor `up`, so nothing waits for this, and it may fail.
ExecStart=-nvidia-smi -pm 1
RemainAfterExit=yes

[Install]
WantedBy=multi-user.target
"""
_KERNEL = """\
// Written by mlops-infra: a kernel that arrives unattended may lack NVIDIA's module. `hosts patch` updates both.
Unattended-Upgrade::Package-Blacklist { "^linux-(?!libc-dev|firmware|base)"; };
"""


def is_managed(host: Host) -> bool:
    """Whether it has GPUs, and they are not left to NVIDIA's operator."""
    return host.gpu is not None and not host.gpu.operator


def resource_of(host: Host) -> str:
    """What pods ask for."""
    return "nvidia.com/gpu.shared" if host.gpu and host.gpu.share > 1 else "nvidia.com/gpu"


def hosts_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    steps = tuple(
        Step(NAME, host.name, _resources(cluster, host, context), needs=frozenset({StepId("runtime", host.name)}))
        for host in filter(is_managed, cluster.nodes)
    )
    return Phase(NAME, "Hosts with GPUs", steps, FailurePolicy(1.0), rollout=Rollout())


def _resources(cluster: Cluster, host: Host, context: PhaseContext) -> tuple[Resource, ...]:
    plugin = (Handler("restart:nvidia-device-plugin", _RESTART_AND_WAIT, order=70, title="restart the device plugin"),)
    # A new host joins while this step runs, so only one that has the plugin's settings already counts as running.
    signs = (JOINED, Stat(PLUGIN_SETTINGS))
    version = f"{cluster.versions.nvidia_toolkit}-*"
    toolkit = OnRunningNode(Packages("nvidia-toolkit", {TOOLKIT: version}, hold=True, notifies=plugin), signs)
    text = "# Written by mlops-infra.\n" + to_yaml(_plugin_settings(host))
    settings = OnRunningNode(File(PLUGIN_SETTINGS, text, notifies=plugin), signs)
    found: list[Resource] = []
    if not cluster.mirrors.apt:
        found.append(DistributionRepository(SOURCE.name, SOURCE.url, context.apt_key(SOURCE.key), suites="/"))
    found += [addon_health(cluster, host, (toolkit, settings), "gpu"), NOTE_HOLDS, toolkit, HOLD, settings]
    found += running_service(PERSISTENCE_UNIT, _PERSISTENCE)
    if cluster.host.unattended_upgrades == "exclude":
        found.append(File("/etc/apt/apt.conf.d/53mlops-infra-gpu", _KERNEL))
    if cluster.has_monitoring:
        restart = restart_unit(_UNIT)
        found += [
            Directory(TEXTFILES, mode=0o755),
            File(_SCRIPT, Path(__file__).with_name("metrics.sh").read_text("utf-8"), mode=0o755, notifies=(restart,)),
            *running_service(_UNIT, _SERVICE),
        ]
    return tuple(found)


def _plugin_settings(host: Host) -> dict[str, Any]:
    """A file on each host, so that one DaemonSet serves hosts with different shares."""
    if not host.gpu or host.gpu.share == 1:
        return {"version": "v1"}
    shared = {"name": "nvidia.com/gpu", "replicas": host.gpu.share}
    # Two shares are not twice the time, so a pod may ask for one only.
    slicing = {"renameByDefault": True, "failRequestsGreaterThanOne": True, "resources": [shared]}
    return {"version": "v1", "sharing": {"timeSlicing": slicing}}


def gpu_hosts(cluster: Cluster) -> tuple[Host, ...]:
    return tuple(filter(is_managed, cluster.nodes))
