"""The add-on `gpu`: NVIDIA's GPUs for pods, by CDI."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from mlops_infra.addons.declaration import Addon, OnHost
from mlops_infra.addons.gpu.host import DRIVER, SETTINGS, SOURCE, hosts_phase, is_managed, resource_of
from mlops_infra.addons.gpu.report import CHECKS, PODS, driver_findings, probes_of, status_lines
from mlops_infra.addons.monitoring.dashboard_json import Board, Graph
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.shared import find_object
from mlops_infra.phases.addon.smoke import SmokeTest, pod_test, python_pod
from mlops_infra.phases.context import PhaseContext
from mlops_infra.render import parse_documents
from mlops_infra.render.catalogue import in_repository

__all__ = ["GPU"]

_PLUGIN = ApiObject("apps/v1", "DaemonSet", "nvidia-device-plugin-daemonset", "kube-system")
_MANIFESTS = {"0.20.2": "f59a63d1936eef7005e9982d6cf3539a2005680dd8a782b807b7a6ab3b5d0fff"}
_CDI = {"plugins": {"io.containerd.grpc.v1.cri": {"enable_cdi": True}}}
_NRI = {"io.containerd.nri.v1.nri": {"disable": False}}
"""With NRI the operator's toolkit does not write containerd's configuration (nvidia-ctk-installer, main.go)."""
_ARCHITECTURES = ("x86_64", "aarch64")
_CARD = "{{node}}/{{gpu}}"
_BOARD = Board(
    "gpu",
    "GPUs",
    (
        Graph("Utilisation", "percentunit", (("gpu_utilization_ratio", _CARD),)),
        Graph("Memory", "bytes", (("gpu_memory_used_bytes", _CARD), ("max(gpu_memory_total_bytes)", "largest GPU"))),
        Graph("Temperature", "celsius", (("gpu_temperature_celsius", _CARD),)),
        Graph("Power", "watt", (("gpu_power_watts", _CARD),)),
        Graph("Xid errors since the boot", "short", (("sum by (node, xid) (gpu_xid_total)", "{{node}}: {{xid}}"),)),
        Graph(
            "Held by pods", "short",
            (('sum by (namespace, pod) (kube_pod_container_resource_requests{resource=~"nvidia_com_gpu.*"} and '
              'on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1)', "{{namespace}}/{{pod}}"),),
        ),
    ),
)  # fmt: skip
_SMOKE = """\
import ctypes, glob
nvml = ctypes.CDLL("libnvidia-ml.so.1")
assert (code := nvml.nvmlInit_v2()) == 0, f"NVML does not start: error {code}"
assert len(cards := glob.glob("/dev/nvidia[0-9]*")) == 1, f"the pod has these GPUs: {cards}"
print(cards[0])
"""


def _hosts(cluster: Cluster) -> tuple[Host, ...]:
    return tuple(filter(is_managed, cluster.nodes))


def _images(versions: Any) -> tuple[str, ...]:
    return (f"nvcr.io/nvidia/k8s-device-plugin:v{versions.nvidia_device_plugin}",)


def _objects(cluster: Cluster, context: PhaseContext) -> tuple[Manifest, ...]:
    """Upstream's DaemonSet, on our hosts and for CDI.

    No runtime of NVIDIA's gives its pod the driver, so it is privileged and finds the driver in the host's root.
    """
    documents = parse_documents(context.manifest("nvidia_device_plugin").decode())
    pod = find_object(documents, _PLUGIN.kind, _PLUGIN.name, what="NVIDIA's device plugin")["spec"]["template"]["spec"]
    hosts = {"key": "kubernetes.io/hostname", "operator": "In", "values": sorted(h.name for h in _hosts(cluster))}
    required = {"nodeSelectorTerms": [{"matchExpressions": [hosts]}]}
    pod["affinity"] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    pod["tolerations"] = [{"operator": "Exists"}]
    pod["volumes"] += [
        {"name": "driver-root", "hostPath": {"path": "/"}},
        {"name": "cdi", "hostPath": {"path": "/run/cdi", "type": "DirectoryOrCreate"}},
    ]
    (plugin,) = pod["containers"]
    plugin["securityContext"] = {"privileged": True}
    plugin["volumeMounts"] += [
        {"name": "driver-root", "mountPath": "/driver-root", "readOnly": True},
        {"name": "cdi", "mountPath": "/var/run/cdi"},
    ]
    settings = {
        "DEVICE_LIST_STRATEGY": "cdi-cri",
        "NVIDIA_CDI_HOOK_PATH": "/usr/bin/nvidia-cdi-hook",
        "CONFIG_FILE": f"/driver-root{SETTINGS}/plugin.yaml",
        # Debian reaches the library by an absolute link through /etc/alternatives, which leads nowhere in the pod.
        "LD_LIBRARY_PATH": ":".join(f"/driver-root/usr/lib/{arch}-linux-gnu/nvidia/current" for arch in _ARCHITECTURES),
    }
    plugin["env"] = [{"name": name, "value": value} for name, value in settings.items()]
    return tuple(documents)


def _on_host(cluster: Cluster, host: Host) -> OnHost:
    if host.gpu is None:
        return OnHost()
    if host.gpu.operator:
        return OnHost(containerd={"plugins": {**_CDI["plugins"], **_NRI}})
    return OnHost(containerd=_CDI, modules=("nvidia",), driver=DRIVER, probes=probes_of(cluster, host))


def _smoke(cluster: Cluster) -> Iterator[SmokeTest]:
    for number, host in enumerate(_hosts(cluster), 1):
        pod = python_pod(
            f"gpu-{number}", _SMOKE, nodeSelector={"kubernetes.io/hostname": host.name},
            tolerations=[{"operator": "Exists"}],
        )  # fmt: skip
        pod["spec"]["containers"][0]["resources"]["limits"][resource_of(host)] = "1"
        title = f"a pod on {host.name} gets one GPU and its driver"
        yield partial(pod_test, title, pod, host.name, "mlops-infra doctor --only gpu")


GPU = Addon(
    name="gpu",
    title="GPUs",
    objects_title="NVIDIA's device plugin",
    parts=lambda cluster: ("gpu",) if _hosts(cluster) else (),
    objects=_objects,
    manifests=tuple(
        in_repository(
            "nvidia_device_plugin",
            "NVIDIA/k8s-device-plugin",
            "deployments/static/nvidia-device-plugin.yml",
            _MANIFESTS,
        )
    ),
    images={"gpu": _images},
    packages=SOURCE,
    namespace=_PLUGIN.namespace,
    workloads={"nvidia_device_plugin": _PLUGIN},
    versions=lambda _: ("nvidia_device_plugin", "nvidia_toolkit"),
    runs_on=_hosts,
    hosts=hosts_phase,
    needs_hosts=True,
    on_host=_on_host,
    preflight=driver_findings,
    alerts=Path(__file__).with_name("alerts.yaml").read_text("utf-8"),
    boards=lambda _: (_BOARD,),
    logs={"gpu": f"{_PLUGIN.namespace}_{_PLUGIN.name}*/*"},
    status=status_lines,
    status_probes=frozenset({PODS}),
    checks=CHECKS,
    smoke=_smoke,
)
