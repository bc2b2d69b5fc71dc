"""The scripts of GPU hosts, with stand-ins for the programs that they call."""

import os
import re
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest

from mlops_infra.addons.gpu.addon import ADDON, _objects
from mlops_infra.addons.gpu.checks import _SMOKE
from mlops_infra.addons.gpu.driver import DRIVER, PLUGIN_SETTINGS, TOOLKIT
from mlops_infra.addons.gpu.report import REPORT, driver_findings, fabric_restart_fault, probes_of
from mlops_infra.core import ABSENT, CommandFact, Facts, Package, PackageFact, Stat, StatFact
from mlops_infra.model.checks.gpu import check_gpus
from mlops_infra.operations.patch import boot_probe
from reference_platform import reference_cluster

OLD, NEW = "6.8.0-50-generic", "6.8.0-51-generic"
UPSTREAM_PLUGIN = b"""\
kind: DaemonSet
apiVersion: apps/v1
metadata: {name: nvidia-device-plugin-daemonset, namespace: kube-system}
spec:
  selector: {matchLabels: {name: plugin}}
  template: {spec: {volumes: [], containers: [{name: plugin, image: "nvcr.io/nvidia/plugin:v1", volumeMounts: []}]}}
"""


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
    script = re.sub(r"(?<=[= ])(/boot|/lib/modules|/run/|/sys/module|/proc/driver|/proc/\[)", rf"{root}\1", script)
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
    ("modules", "is_declared", "is_loaded", "is_risk"),
    [
        ("kernel/nvidia-580srv/nvidia.ko.zst:", True, True, False),
        ("kernel/drivers/video/nvidiafb.ko:", True, False, True),
        ("", False, True, True),
        ("", False, False, False),
    ],
)
def test_no_kernel_is_booted_without_the_module(tmp_path, modules, is_declared, is_loaded, is_risk):
    if is_loaded:
        (tmp_path / "sys/module/nvidia").mkdir(parents=True)
    script = boot_probe((), replace(DRIVER, is_declared=is_declared)).script
    said = run(
        tmp_path, script, modules, dpkg_query="echo hold installed nvidia-dkms-580 580.1", apt_get=":", apt_cache=":"
    )
    assert (f"driver-risk Linux {NEW} has no module nvidia, which the node needs" in said) is is_risk


def test_a_driver_whose_update_would_remove_other_packages_stays():
    said = "package hold installed nvidia-utils 1\ndriver-step Inst nvidia-utils [1] (2 Ubuntu [amd64])\n"
    declared = replace(DRIVER, is_declared=True)
    assert declared.state(f"{said}driver-step Remv linux-modules-nvidia-580-{OLD} [1]").driver
    state = declared.state(f"{said}driver-step Remv kubelet [1]")
    assert (state.driver, state.obstacles) == ((), ("the update of NVIDIA's driver would remove kubelet",))


def test_the_driver_is_neither_the_toolkit_nor_the_modules_of_one_kernel():
    held = [
        "nvidia-driver",
        "libnvidia-compute-580:i386",
        "nvidia-compute-utils-580",
        "linux-modules-nvidia-580-generic",
    ]
    free = ["nvidia-container-toolkit-base", "libnvidia-container1", f"linux-modules-nvidia-580-{OLD}", "linux-generic"]
    assert [name for name in (*held, *free) if re.search(DRIVER.packages, name)] == held


def cluster_with(gpu="nvidia", **versions):
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1", "gpu": gpu}]}
    return reference_cluster({"name": "a", "ssh": {"user": "u"}, "hosts": hosts, "versions": versions})


def findings(report, more=(), **settings):
    cluster = cluster_with(**settings)
    return list(driver_findings(cluster, cluster.nodes[0], Facts({REPORT: CommandFact(0, report), **dict(more)})))


def test_a_driver_for_cuda_12_gets_a_warning():
    assert [one.severity for one in findings("card NVIDIA L4, 23034, 550.163.01")] == ["warn"]
    assert findings("card NVIDIA L4, 23034, 580.95.05") == []


@pytest.mark.parametrize(
    ("plugin", "version", "can_stay"),
    [
        ("0.20.2", "1.18.0", True),
        ("0.20.2", "1.17.8", False),
        ("0.20.2", "1.19.0~rc.1", False),
        ("0.17.4", "1.16.0", True),
    ],
)
def test_a_whole_toolkit_of_another_version_is_refused(plugin, version, can_stay):
    installed = {Package("nvidia-container-toolkit"): PackageFact(f"{version}-1", held=False)}
    (found,) = findings("", installed, nvidia_device_plugin=plugin)
    assert (found.severity, f'nvidia_toolkit: "{version}"' in found.remedy) == ("refuse", can_stay)
    assert found.remedy.count("=1.20.2-1") == 4 and "remove" not in found.remedy


@pytest.mark.parametrize(
    ("plugin", "too_old", "oldest"),
    [("0.17.4", "1.14.6", "1.16.0"), ("0.18.0", "1.17.9", "1.18.0"), ("0.20.2", "1.16.0", "1.18.0")],
)
def test_a_toolkit_without_the_plugins_hooks_stops_up_but_not_the_reading_of_the_file(plugin, too_old, oldest):
    (found,) = check_gpus(cluster_with(nvidia_device_plugin=plugin, nvidia_toolkit=too_old))
    assert found.later and "nvidia-cdi-hook" in found.message and oldest in found.hint
    assert not list(check_gpus(cluster_with(nvidia_device_plugin=plugin, nvidia_toolkit=oldest)))


@pytest.mark.parametrize(
    ("card", "path", "package", "remedy"),
    [
        ("H100 PCIe", "", "", None),
        ("A100-SXM4-80GB", "0000:07:00.0", "", "nvidia-fabricmanager-580=580.95.05-*"),
        ("A100-SXM4-80GB", "0000:07:00.0", "570.1-1", "nvidia-fabricmanager-580=580.95.05-*"),
        ("H100 80GB HBM3", "0000:07:00.0", "580.95.05-1", "on m: systemctl enable --now"),
        ("B200", "", "", "nvlsm"),
    ],
)
def test_a_missing_fabric_manager_is_found(tmp_path, card, path, package, remedy):
    """The outputs follow NVIDIA's documentation; no such server was asked."""
    (tmp_path / "proc/driver/nvidia-nvswitch/devices" / path).mkdir(parents=True)
    fabric = "printf '    Fabric\\n        State    : In Progress\\n'"
    programs = {
        "nvidia_smi": f"[ $1 = -q ] && {fabric} || echo 'NVIDIA {card}, 81559, 580.95.05'",
        "dpkg_query": f"echo installed nvidia-fabricmanager {package}" if package else "exit 1",
    }
    found = findings(run(tmp_path, REPORT.script, "/nvidia.ko", **programs))
    assert [(one.severity, remedy in one.remedy) for one in found] == ([("refuse", True)] if remedy else [])
    assert all(one.remedy.endswith("&& reboot") for one in found)
    (tmp_path / "proc/77").mkdir()
    (tmp_path / "proc/77/comm").write_text("nv-fabricmanage\n")
    assert findings(run(tmp_path, REPORT.script, "/nvidia.ko", **programs)) == []


@pytest.mark.parametrize("starts", [1, 2])
def test_a_second_start_of_fabric_manager_asks_for_a_reboot(tmp_path, starts):
    journal = f"""
case " $* " in *" UNIT=nvidia-fabricmanager.service "*) yes Started | head -n {starts} ;; *) exit ;; esac
case " $* " in *" -b "*) ;; *) echo Started in an earlier boot ;; esac
case " $* " in *" MESSAGE_ID=39f53479d3a045ac8e11786248231fbf "*) ;; *) echo Starting ;; esac
"""
    said = run(tmp_path, REPORT.script, "/nvidia.ko", nvidia_smi=":", journalctl=journal)
    fault = fabric_restart_fault(cluster_with().nodes[0], Facts({REPORT: CommandFact(0, said)}))
    assert bool(fault and fault.reboots) is (starts == 2)


@pytest.mark.long
def test_a_new_host_may_have_a_slow_nvidia_smi(tmp_path):
    said = run(tmp_path, REPORT.script, "/nvidia.ko", nvidia_smi="sleep 10; echo 'NVIDIA A100, 81920, 580.95.05'")
    assert findings(said) == []


def test_persistence_is_the_remedy_after_a_timeout(tmp_path):
    said = run(tmp_path, REPORT.script, "/nvidia.ko", timeout="exit 124")
    assert [one.remedy for one in findings(said)] == ["as root on m: nvidia-smi -pm 1"]


@pytest.mark.parametrize(
    ("cards", "disabled"),
    [
        ("NVIDIA L4\nNVIDIA GeForce RTX 4090", "enable-cuda-compat"),
        ("NVIDIA TITAN RTX", "enable-cuda-compat"),
        ("NVIDIA H100 80GB HBM3", ""),
    ],
)
def test_only_cards_that_can_use_an_images_libcuda_get_the_hook(tmp_path, cards, disabled):
    objects = _objects(cluster_with(), SimpleNamespace(manifest=lambda _: UPSTREAM_PLUGIN))
    (daemon_set,) = (one for one in objects if one["kind"] == "DaemonSet")
    (plugin,) = daemon_set["spec"]["template"]["spec"]["containers"]
    said = run(
        tmp_path, plugin["command"][-1], chroot=f"echo '{cards}'", nvidia_device_plugin='echo "$CDI_DISABLE_HOOKS"'
    )
    assert said.strip() == disabled


def test_the_smoke_test_starts_cuda():
    """With a stand-in for both libraries."""
    library = "types.SimpleNamespace(nvmlInit_v2=lambda: 0, cuInit=lambda flags: 802)"
    program = f"import ctypes, types\nctypes.CDLL = lambda name: {library}\n{_SMOKE}"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "error 802" in done.stderr.splitlines()[-1]


def test_the_remedy_on_ubuntu_installs_the_tools_of_the_loaded_driver(tmp_path):
    """The listing has the format of `dpkg -l`; no Ubuntu was asked."""
    (found,) = findings("error nvidia-smi is not installed\nmodule loaded")
    listed = "echo 'rc  nvidia-kernel-common-535 535.1 amd64'; echo 'ii  nvidia-kernel-common-580-server 580.9 amd64'"
    said = run(tmp_path, found.remedy.partition(": ")[2], dpkg=listed, apt_get='echo "$@"')
    assert said == "install -y nvidia-utils-580-server\n"


@pytest.mark.parametrize("module", ["nvidia-tesla", "nvidia-tesla-470"])
def test_the_report_knows_the_modules_of_debians_tesla_drivers(tmp_path, module):
    assert "kernel" not in run(tmp_path, REPORT.script, f"updates/dkms/{module}.ko:", nvidia_smi=":")


@pytest.mark.parametrize(
    ("is_held", "settings", "severity"),
    [(True, ABSENT, "refuse"), (False, StatFact("file", 0o644, "root", "root", 9), "warn")],
)
def test_a_host_is_new_until_it_has_the_settings_of_the_plugin(is_held, settings, severity):
    facts = {Package(TOOLKIT): PackageFact("1.20.2-1", held=is_held), Stat(PLUGIN_SETTINGS): settings}
    assert [one.severity for one in findings("error failed", facts)] == [severity]
    cluster = cluster_with()
    assert Stat(PLUGIN_SETTINGS) in probes_of(cluster, cluster.nodes[0])


def test_with_the_operator_only_a_missing_fabric_manager_of_the_hosts_driver_is_reported():
    gpu = {"vendor": "nvidia", "operator": True}
    cluster = cluster_with(gpu)
    assert REPORT in ADDON.on_host(cluster, cluster.nodes[0]).probes
    (found,) = findings("card NVIDIA H100, 81559, 580.95.05\nno-fabric a switch", gpu=gpu)
    assert found.severity == "warn" and "Fabric Manager" in found.brief
    assert findings("error nvidia-smi is not installed\nno-fabric a switch", gpu=gpu) == []
