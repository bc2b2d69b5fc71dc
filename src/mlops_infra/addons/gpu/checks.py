"""The checks and the smoke test of GPUs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from mlops_infra.addons.gpu import report
from mlops_infra.addons.gpu.host import gpu_hosts, resource_of
from mlops_infra.addons.gpu.report import Fault
from mlops_infra.addons.smoke import SmokeTest, pod_test, python_pod
from mlops_infra.core import Facts, Probe
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, api_probes, on_host
from mlops_infra.doctor.evidence.addons import LAST
from mlops_infra.doctor.view import View
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["CHECKS", "smoke_tests"]

_SMOKE = """\
import ctypes, glob
nvml = ctypes.CDLL("libnvidia-ml.so.1")
assert (code := nvml.nvmlInit_v2()) == 0, f"NVML does not start: error {code}"
cuda = ctypes.CDLL("libcuda.so.1")
# The lab's stand-in for this library has no functions.
code = cuda.cuInit(0) if hasattr(cuda, "cuInit") else 0
assert code != 802, "CUDA does not start: error 802, system not yet initialized. An NVSwitch needs Fabric Manager."
assert code == 0, f"CUDA does not start: error {code}"
assert len(cards := glob.glob("/dev/nvidia[0-9]*")) == 1, f"the pod has these GPUs: {cards}"
print(cards[0])
"""


def smoke_tests(cluster: Cluster) -> Iterator[SmokeTest]:
    for number, host in enumerate(gpu_hosts(cluster), 1):
        pod = python_pod(
            f"gpu-{number}", _SMOKE, nodeSelector={"kubernetes.io/hostname": host.name},
            tolerations=[{"operator": "Exists"}],
        )  # fmt: skip
        pod["spec"]["containers"][0]["resources"]["limits"][resource_of(host)] = "1"
        title = f"a pod on {host.name} gets one GPU and its driver"
        yield partial(pod_test, title, pod, host.name, "mlops-infra doctor --only gpu")


def _check(name: str, title: str, text: str, find: Callable[[Host, Facts], Fault | None], *causes: str) -> Check:
    def needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
        return report.probes_of(cluster, host) if cluster.pod_nodes else frozenset()

    def judge(view: View, on: str) -> Verdict:
        host = view.cluster.host_named(on)
        fault = find(host, view.observation.of(on)) if needs(view.cluster, host) else None
        return Finding(fault.brief, fault.evidence, fault.cause, _remedy(on, fault)) if fault else OK

    return Check(name, title, Severity.WARNING, judge, text, needs=needs, api=api_probes(NODES), depends_on=causes)


def _remedy(host: str, fault: Fault) -> str:
    if not fault.reboots:
        return on_host(host, fault.script)
    # `hosts patch` drains the node first.
    script = " && ".join(filter(None, (fault.script, "touch /run/reboot-required")))
    return f"{on_host(host, script)} && mlops-infra hosts patch {host}"


_CHECKS = (
    _check("gpu.nouveau", "Is nouveau unloaded?", "It keeps NVIDIA's driver from loading.", report.nouveau_fault),
    _check(
        "gpu.driver", "Does NVIDIA's driver work?",
        "`nvidia-smi` must list the GPUs: the driver is installed and loaded, in the version of its libraries.",
        report.driver_fault, "gpu.nouveau",
    ),
    _check(
        "gpu.fabric", "Does Fabric Manager run where the GPUs need it?",
        "On a server with NVSwitches, such as HGX A100 or H100, `nvidia-smi` works without it, and CUDA does not.",
        report.fabric_fault, "gpu.driver",
    ),
    _check(
        "gpu.nvlink", "Has Fabric Manager run without a restart since the boot?",
        'After a restart NCCL fails with "Failed to bind NVLink SHARP" until the GPUs are reset.',
        report.fabric_restart_fault, "gpu.fabric",
    ),
    _check(
        "gpu.kernel", "Does the next kernel have NVIDIA's module?",
        "Without it the node returns from its next reboot Ready, but without GPUs.", report.next_kernel_fault,
    ),
    _check(
        "gpu.xid", "Are the GPUs free of errors that need a reset?",
        "Xid errors in the kernel's log since the last boot, of the kinds that need a reset.", report.xid_fault,
    ),
    _check(
        "gpu.cdi", "Is the CDI file current?",
        "The libraries and devices that it gives to containers must exist, with the same device numbers.",
        report.cdi_fault, "gpu.driver",
    ),
    _check(
        "gpu.uvm", "Do pods get /dev/nvidia-uvm?",
        "CUDA needs this device. After a boot it exists only when a program has asked for it.",
        report.uvm_fault, "gpu.driver",
    ),
    _check(
        "gpu.plugin", "Can Kubernetes use all GPUs?",
        "The node's allocatable GPUs must equal its capacity, and there must be some.",
        report.plugin_fault, "gpu.driver", "gpu.xid", "node.ready",
    ),
)  # fmt: skip
CHECKS = {LAST: _CHECKS}
