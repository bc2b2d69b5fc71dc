"""The check of a machine before `make demo`."""

import subprocess
import sys
from pathlib import Path

import pytest

from mlops_infra.lab.fitness import GIB, Machine, lacking_features, obstacles

DEBIAN = """\
CONFIG_OVERLAY_FS=m
CONFIG_VETH=m
CONFIG_BRIDGE=y
CONFIG_BRIDGE_NETFILTER=m
CONFIG_VXLAN=m
CONFIG_NF_CONNTRACK=y
CONFIG_NF_NAT=y
CONFIG_NF_TABLES=y
CONFIG_NFT_COMPAT=y
"""


@pytest.mark.parametrize(
    ("machine", "said"),
    [
        (Machine("Darwin"), "this is Darwin"),
        (Machine(architecture="aarch64"), "this is aarch64"),
        (Machine(is_root=False, has_namespaces=False), "sudo -s"),
        (Machine(has_namespaces=False), "container without privileges"),
        (Machine(lacking=("CONFIG_VXLAN",)), "has no CONFIG_VXLAN"),
        (Machine(cores=1), "two processor cores"),
        (Machine(memory=3 * GIB), "4 GiB of free memory, and 3.0 GiB are free"),
        (Machine(disks=((Path("/var/lib"), 9 * GIB, 16 * GIB),)), "16 GiB on the disk of /var/lib, and 9.0"),
    ],
)
def test_each_obstacle_is_named_once(machine, said):
    (found,) = obstacles(machine)
    assert said in found


def test_a_running_lab_has_its_memory_already():
    assert not list(obstacles(Machine(memory=GIB, has_lab=True)))


def test_a_feature_may_be_a_module_only_where_modules_exist():
    assert lacking_features(DEBIAN, has_modules=True) == ()
    assert lacking_features(DEBIAN.replace("VXLAN=m", "OTHER=m"), has_modules=True) == ("CONFIG_VXLAN",)
    assert len(lacking_features(DEBIAN, has_modules=False)) == 4
    assert lacking_features("", has_modules=False) == ()


def test_the_check_runs_before_any_library_is_installed(root):
    command = [sys.executable, "-S", "-c", "import mlops_infra.lab.requirements as r; print(r.demo_report())"]
    done = subprocess.run(command, cwd=root / "src", capture_output=True, text=True, check=False)
    assert ("can run the lab" in done.stdout) if done.returncode == 0 else ("Instead:" in done.stderr), done.stderr
