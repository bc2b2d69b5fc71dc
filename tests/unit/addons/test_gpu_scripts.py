"""The scripts of GPU hosts, with stand-ins for the programs that they call."""

import os
import re
import subprocess

import pytest

from mlops_infra.addons.gpu.host import DRIVER
from mlops_infra.addons.gpu.report import REPORT, driver_findings
from mlops_infra.core import CommandFact, Facts, Package, PackageFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.patch import boot_probe

OLD, NEW = "6.8.0-50-generic", "6.8.0-51-generic"


def run(root, script, modules="", **programs):
    """On a machine that runs OLD, and has NEW with these modules."""
    for name in (
        f"boot/vmlinuz-{OLD}",
        f"boot/vmlinuz-{NEW}",
        f"boot/initrd.img-{NEW}",
        f"lib/modules/{NEW}/modules.dep",
    ):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(modules + "\n")
    for name, text in {
        "uname": f"echo {OLD}",
        "journalctl": ":",
        "dpkg": ":",
        "systemd-analyze": ":",
        **programs,
    }.items():
        (root / name.replace("_", "-")).write_text(f"#!/bin/sh\n{text}\n")
        (root / name.replace("_", "-")).chmod(0o755)
    script = re.sub(r"(?<=[= ])(/boot|/lib/modules|/run/|/sys/module)", rf"{root}\1", script)
    environment = {"PATH": f"{root}:{os.environ['PATH']}"}
    return subprocess.run(["sh", "-c", script], capture_output=True, text=True, env=environment, check=True).stdout


def test_the_report_has_cards_nouveau_and_a_kernel_without_the_module(tmp_path):
    smi = "echo 'WARNING: infoROM is corrupted' >&2; echo 'NVIDIA L4, 23034, 580.95.05'"
    said = run(tmp_path, REPORT.script, "updates/dkms/nvidia-current.ko.xz:", nvidia_smi=smi)
    assert said == "card NVIDIA L4, 23034, 580.95.05\n"
    (tmp_path / "sys/module/nouveau").mkdir(parents=True)
    said = run(tmp_path, REPORT.script, "kernel/drivers/i2c/i2c-nvidia-gpu.ko:", nvidia_smi="echo failed; exit 9")
    assert said.splitlines() == ["error failed", "nouveau loaded", f"kernel {NEW}"]


@pytest.mark.parametrize(
    ("modules", "apt", "reasons"),
    [
        ("kernel/nvidia-580srv/nvidia.ko.zst:", ":", []),
        ("", ":", [f"risk Linux {NEW} has no module nvidia, which the node needs"]),
        (
            "",
            f"echo Remv linux-modules-nvidia-580-{OLD}; echo Inst nvidia-utils",
            ["reboot the update of nvidia-utils"],
        ),
        (
            "/nvidia.ko",
            "echo Remv kubelet",
            ["risk apt cannot update the held packages of the driver without removing others"],
        ),
    ],
)
def test_no_kernel_is_booted_without_the_module(tmp_path, modules, apt, reasons):
    said = run(tmp_path, boot_probe(["nvidia"], DRIVER).script, modules, apt_mark="echo nvidia-utils", apt_get=apt)
    assert [line for line in said.splitlines()[1:] if line != f"reboot Linux {NEW}"] == reasons


def test_the_driver_is_neither_the_toolkit_nor_the_modules_of_one_kernel():
    held = [
        "nvidia-driver",
        "libnvidia-compute-580:i386",
        "nvidia-compute-utils-580",
        "linux-modules-nvidia-580-generic",
    ]
    free = ["nvidia-container-toolkit-base", "libnvidia-container1", f"linux-modules-nvidia-580-{OLD}", "linux-generic"]
    assert [name for name in (*held, *free) if re.search(DRIVER, name)] == held


def findings(report, more=()):
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1", "gpu": "nvidia"}]}
    cluster = Cluster.model_validate({"name": "a", "ssh": {"user": "u"}, "hosts": hosts})
    return list(driver_findings(cluster, cluster.nodes[0], Facts({REPORT: CommandFact(0, report), **dict(more)})))


def test_a_driver_for_cuda_12_gets_a_warning():
    assert [one.severity for one in findings("card NVIDIA L4, 23034, 550.163.01")] == ["warn"]
    assert findings("card NVIDIA L4, 23034, 580.95.05") == []


def test_a_whole_toolkit_of_another_version_is_refused():
    (found,) = findings("", {Package("nvidia-container-toolkit"): PackageFact("1.17.8-1", held=False)})
    assert found.severity == "refuse" and 'nvidia_toolkit: "1.17.8"' in found.remedy


def test_the_remedy_on_ubuntu_installs_the_tools_of_the_loaded_driver(tmp_path):
    """The listing has the format of `dpkg -l`; no Ubuntu was asked."""
    (found,) = findings("error nvidia-smi is not installed\nmodule loaded")
    listed = "echo 'rc  nvidia-kernel-common-535 535.1 amd64'; echo 'ii  nvidia-kernel-common-580-server 580.9 amd64'"
    said = run(tmp_path, found.remedy.partition(": ")[2], dpkg=listed, apt_get='echo "$@"')
    assert said == "install -y nvidia-utils-580-server\n"
