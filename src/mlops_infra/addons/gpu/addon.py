"""The add-on `gpu`: NVIDIA's GPUs for pods, by CDI."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from mlops_infra.addons.gpu.driver import DRIVER, PLUGIN_SETTINGS, RELEASE_HOLDS
from mlops_infra.addons.gpu.health import gpu_counts
from mlops_infra.addons.gpu.host import SOURCE, gpu_hosts, hosts_phase, is_managed
from mlops_infra.addons.gpu.labels import StaleGpuLabels, labels_phase, mixed_gpu_findings
from mlops_infra.addons.gpu.report import REPORT, driver_findings, probes_of, status_line
from mlops_infra.core import ApiObject, Facts, Phase, Probe, Resource, StepId
from mlops_infra.engine.observation import Observation
from mlops_infra.kube.probes import PODS
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import HealthCount, IsMonitored, OnHost, Reports, RunsOnHosts, StatusLines
from mlops_infra.phases.addon.manifests import find_object
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.shared import addon_resources
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.render import parse_documents

__all__ = ["ADDON"]

_PLUGIN = ApiObject("apps/v1", "DaemonSet", "nvidia-device-plugin-daemonset", "kube-system")
_CDI = {"plugins": {"io.containerd.grpc.v1.cri": {"enable_cdi": True}}}
_NRI = {"io.containerd.nri.v1.nri": {"disable": False}}
"""With NRI the operator's toolkit does not write containerd's configuration (nvidia-ctk-installer, main.go)."""
_ARCHITECTURES = ("x86_64", "aarch64")
_START_PLUGIN = """\
case $(chroot /driver-root nvidia-smi --query-gpu=name --format=csv,noheader) in
  *GeForce* | *TITAN*) export CDI_DISABLE_HOOKS=enable-cuda-compat ;;
esac
exec nvidia-device-plugin
"""
"""This hook prefers an image's newer libcuda to the host's, and on these cards CUDA then fails with error 804.

The plugin's file of settings has no key for it, and one DaemonSet serves all hosts, so each pod decides at its start.
"""


def _objects(cluster: Cluster, context: PhaseContext) -> tuple[Manifest, ...]:
    """Upstream's DaemonSet, on our hosts and for CDI.

    No runtime of NVIDIA's gives its pod the driver, so it is privileged and finds the driver in the host's root.
    """
    documents = parse_documents(context.manifest("nvidia_device_plugin").decode())
    pod = find_object(documents, _PLUGIN.kind, _PLUGIN.name, what="NVIDIA's device plugin")["spec"]["template"]["spec"]
    hosts = {"key": "kubernetes.io/hostname", "operator": "In", "values": sorted(h.name for h in gpu_hosts(cluster))}
    required = {"nodeSelectorTerms": [{"matchExpressions": [hosts]}]}
    pod["affinity"] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    pod["tolerations"] = [{"operator": "Exists"}]
    pod["volumes"] += [
        {"name": "driver-root", "hostPath": {"path": "/"}},
        {"name": "cdi", "hostPath": {"path": "/run/cdi", "type": "DirectoryOrCreate"}},
    ]
    (plugin,) = pod["containers"]
    plugin["command"] = ["sh", "-c", _START_PLUGIN]
    plugin["securityContext"] = {"privileged": True}
    plugin["volumeMounts"] += [
        {"name": "driver-root", "mountPath": "/driver-root", "readOnly": True},
        {"name": "cdi", "mountPath": "/var/run/cdi"},
    ]
    settings = {
        "DEVICE_LIST_STRATEGY": "cdi-cri",
        "NVIDIA_CDI_HOOK_PATH": "/usr/bin/nvidia-cdi-hook",
        "CONFIG_FILE": f"/driver-root{PLUGIN_SETTINGS}",
        # Debian reaches the library by an absolute link through /etc/alternatives, which leads nowhere in the pod.
        "LD_LIBRARY_PATH": ":".join(f"/driver-root/usr/lib/{arch}-linux-gnu/nvidia/current" for arch in _ARCHITECTURES),
    }
    plugin["env"] = [{"name": name, "value": value} for name, value in settings.items()]
    return tuple(documents)


class Gpu(RunsOnHosts, IsMonitored, Reports):
    repository = SOURCE
    on_reset = (RELEASE_HOLDS,)

    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("gpu",) if gpu_hosts(cluster) else ()

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        objects = _objects(cluster, context) if self.is_installed(cluster) else ()
        return StaleGpuLabels.of(cluster), *addon_resources("NVIDIA's device plugin", objects, inventory=self.name)

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        return (StepId("gpu-hosts", host.name) for host in gpu_hosts(cluster))

    def components(self, parts: Iterable[str]) -> list[str]:
        return list(self.release["versions"]) if "gpu" in parts else []

    def images(self, cluster: Cluster, host: Host | None = None) -> tuple[str, ...]:
        return super().images(cluster) if host is None or is_managed(host) else ()

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        if host.gpu is None:
            return OnHost(driver=DRIVER)
        if host.gpu.operator:
            return OnHost(
                containerd={"plugins": {**_CDI["plugins"], **_NRI}}, driver=DRIVER, probes=frozenset({REPORT})
            )
        return OnHost(containerd=_CDI, driver=replace(DRIVER, is_declared=True), probes=probes_of(cluster, host))

    def health_counts(self, host: Host) -> Iterable[HealthCount]:
        return gpu_counts(host)

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        yield hosts_phase
        yield labels_phase

    def preflight(self, cluster: Cluster, host: Host, facts: Facts) -> Iterable[PreflightFinding]:
        yield from driver_findings(cluster, host, facts)
        yield from mixed_gpu_findings(host, facts)

    def status_probes(self, cluster: Cluster) -> Iterable[Probe[Any]]:
        return [PODS] * self.is_on(cluster)

    def status(self, cluster: Cluster, seen: Observation) -> StatusLines | None:
        lines = dict(status_line(host, seen.of(host.name)) for host in gpu_hosts(cluster))
        return StatusLines(self.name, list(lines), {self.name: list(lines.values())}) if lines else None


ADDON = Gpu(
    name="gpu",
    title="GPUs",
    namespace=_PLUGIN.namespace,
    workloads={"nvidia_device_plugin": _PLUGIN},
    logs={"gpu": f"{_PLUGIN.namespace}_{_PLUGIN.name}*/*"},
)
