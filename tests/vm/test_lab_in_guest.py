"""The lab on a stock Debian 13. The tests of this file are one story, in this order."""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import mlops_infra
from mlops_infra.lab.rootfs import DEBIAN_13, ensure_rootfs
from vm.guest import Guest, running
from vm.guest_disk import link_tree, run

pytestmark = [pytest.mark.vm, pytest.mark.timeout(2 * 3600), pytest.mark.covers("lab")]

HOSTS = "ssh: {user: ubuntu}\nhosts: {masters: [{name: node-1, address: 10.110.190.22}]}\ntimeouts: {scale: 5}\n"
SETTINGS = (
    "kernel.panic kernel.panic_on_oops kernel.keys kernel.pid_max vm.panic_on_oom vm.overcommit_memory vm.swappiness "
    "vm.max_map_count fs.inotify fs.file-max net.ipv4.ip_forward"
)
# What a lab could leave behind on its machine.
INVENTORY = f"""\
sysctl {SETTINGS}
swapon --show=NAME --noheadings
ls /sys/module | grep -x br_netfilter || :
findmnt --raw --output=TARGET | grep -E 'mlops|nspawn|netns/' || :
losetup --list
ip -brief link
find /sys/fs/cgroup /var/lib /run -maxdepth 2 -name 'mlops-infra-lab*' -not -name '*.lock'
ps -eo comm= | grep -E 'nspawn|registry|kube|containerd|etcd' || :
"""


@pytest.fixture(scope="module")
def guest(wheel: Path, mirror: Path, smallest: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guest]:
    """A workstation with the wheel installed, and with the lab's cache: it has no network to fill one."""

    def fill(root: Path) -> None:
        wheels = root / "wheels"
        download = ("download", "--only-binary=:all:", f"--dest={wheels}")
        run(sys.executable, "-m", "pip", *download, "pip", wheel)
        pip = f"/wheels/{next(wheels.glob('pip-*')).name}/pip"
        inside = ("env", "--ignore-environment", "PATH=/usr/sbin:/usr/bin", "chroot", root)
        # Debian's Python is too old, so the guest gets a copy of that of the tests.
        shutil.copytree(sys.base_prefix, root / "opt/python", symlinks=True)
        run(*inside, "/opt/python/bin/python3", "-m", "venv", "--without-pip", "/opt/venv")
        run(*inside, "/opt/venv/bin/python", pip, "install", "--no-index", "--find-links=/wheels", "mlops-infra")
        shutil.rmtree(wheels)
        (root / "usr/local/bin/mlops-infra").symlink_to("/opt/venv/bin/mlops-infra")
        (root / "root/cluster.yaml").write_text(smallest + HOSTS)
        shutil.copytree(Path(mlops_infra.__file__).parent, root / "root/src/mlops_infra")
        for part in (mirror, ensure_rootfs(DEBIAN_13, print)):
            link_tree(part, root / "root/.cache/mlops-infra/lab" / part.name)

    with running("workstation", tmp_path_factory.mktemp("workstation"), fill) as guest:
        yield guest


@pytest.fixture(scope="module", autouse=True)
def before(guest: Guest) -> str:
    """The inventory of the guest before its first lab."""
    return guest(INVENTORY)


def host(guest: Guest) -> dict:
    return json.loads(guest("mlops-infra lab status --json", rc=None))["hosts"][0]


def test_the_guest_is_a_stock_machine(guest: Guest, before: str) -> None:
    assert guest("stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs\n"
    assert guest("cat /sys/module/apparmor/parameters/enabled") == "Y\n"
    assert guest("ls /proc/config.gz /boot/config-*", rc=2).startswith("/boot/config-")
    assert {"/swapfile", "kernel.panic = 0", "kernel.panic_on_oops = 0"} <= set(before.splitlines())
    assert "br_netfilter" not in before


def test_the_check_of_make_demo_accepts_it_before_anything_is_installed(guest: Guest) -> None:
    program = "from mlops_infra.lab.requirements import demo_report; print(demo_report())"
    report = guest(f"cd src; /opt/venv/bin/python -S -c '{program}'")
    assert report.startswith("This machine can run the lab: 2 cores")


def test_lab_up_boots_a_host_and_loads_the_modules(guest: Guest) -> None:
    guest("mlops-infra lab up --yes")
    assert host(guest)["system"] == "running"
    guest("test -d /sys/module/br_netfilter")


def test_a_host_comes_back_from_a_reboot(guest: Guest) -> None:
    first = host(guest)["pid"]
    guest("mlops-infra lab exec node-1 -- systemctl reboot", rc=None)

    def is_back() -> bool:
        found = host(guest)
        return found["pid"] not in (None, first) and found["system"] == "running"

    assert first
    assert guest.wait_for(is_back, 60)


def test_a_host_comes_back_from_a_power_cut(guest: Guest) -> None:
    guest("mlops-infra lab fail power node-1 --yes")
    assert host(guest)["pid"] is None
    guest("mlops-infra lab heal")
    assert host(guest)["system"] == "running"


def test_lab_down_leaves_nothing_and_lab_up_works_again(guest: Guest, before: str) -> None:
    assert guest(INVENTORY) != before
    guest("mlops-infra lab down --yes")
    assert guest(INVENTORY) == before
    guest("mlops-infra lab up --yes")
    assert host(guest)["system"] == "running"


def test_up_passes_the_preflight_of_kubeadm_and_spares_the_machine(guest: Guest, before: str) -> None:
    """kubeadm starts the kubelet after its preflight. The control plane is left to test_guest_as_server.py."""
    guest("""
        mlops-infra --lab up --yes >&2 &
        until ip netns exec lab-node-1 curl --fail --silent http://127.0.0.1:10248/healthz; do kill -0 $!; sleep 2; done
        kill -KILL $!
    """)
    assert guest("sysctl --values kernel.panic kernel.panic_on_oops").split() == ["0", "0"]
    guest("mlops-infra lab down --yes")
    assert guest(INVENTORY) == before
