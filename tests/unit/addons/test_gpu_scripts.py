"""The scripts of GPU hosts, with stand-ins for the programs that they call."""

import os
import re
import subprocess

import pytest

from mlops_infra.operations.patch import boot_probe
from mlops_infra.phases.addons.gpu.host import DRIVER
from mlops_infra.phases.addons.gpu.report import REPORT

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
