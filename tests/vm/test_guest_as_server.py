"""A platform on one real machine, without `--lab`: from the wheel, with a served mirror."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from vm.guest import Guest, ended, running
from vm.guest_disk import ADDRESS, GATEWAY, USER, run

pytestmark = [
    pytest.mark.vm,
    pytest.mark.timeout(2 * 3600),
    pytest.mark.covers("phases/host", "phases/preflight", "mirror/server.py"),
]

KUBECTL = "kubectl --kubeconfig=/etc/kubernetes/admin.conf"
READ_ONLY = 'mount --bind --read-only "$0" "$0" && exec "$@"'


@dataclass(frozen=True)
class Workstation:
    """A user's directory with cluster.yaml and a virtual environment, in the network of the guest."""

    home: Path
    guest: Guest

    def program(self) -> list[str]:
        """The installed program, which sees nothing of this checkout or of the environment of pytest."""
        variables = (f"HOME={self.home}", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8")
        return ["env", "--ignore-environment", f"--chdir={self.home}", *variables, "venv/bin/mlops-infra"]

    def __call__(self, *arguments: str, rc: int | None = 0) -> str:
        command = self.guest.beside(*self.program(), *arguments)
        return self.guest.logged(command, f"mlops-infra {' '.join(arguments)}", rc=rc)


@pytest.fixture(scope="module")
def guest(mirror: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guest]:
    with running("server", tmp_path_factory.mktemp("server")) as guest:
        yield guest


@pytest.fixture(scope="module")
def home(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = tmp_path_factory.mktemp("home")
    run(sys.executable, "-m", "venv", "--without-pip", home / "venv")
    run(sys.executable, "-m", "pip", "--python", home / "venv/bin/python", "install", wheel)
    return home


@pytest.fixture(scope="module")
def mlops(home: Path, guest: Guest, mirror: Path, smallest: str) -> Iterator[Workstation]:
    """A workstation that serves the mirror from a read-only mount, and has a cluster.yaml with the printed settings."""
    mlops = Workstation(home, guest)
    serve = (*mlops.program(), "mirror", "serve", mirror, "--address", GATEWAY)
    command = guest.beside("unshare", "--mount", "sh", "-c", READ_ONLY, mirror, *serve)
    output = guest.logs / "mirror.log"
    with output.open("w") as log, ended(subprocess.Popen(command, stdout=log, stderr=log)) as server:
        guest.wait_for(lambda: server.poll() is not None or "\nmirrors:" in output.read_text(), 60)
        _, section, settings = output.read_text().partition("\nmirrors:")
        assert section, output.read_text()
        shutil.copyfile(mirror / "apt/key.asc", home / "mirror-key.asc")
        (home / "cluster.yaml").write_text(
            f"{smallest}"
            f"ssh: {{user: {USER}, identity: {guest.directory}/id_ed25519}}\n"
            f"hosts: {{masters: [{{name: node-1, address: {ADDRESS}}}]}}\n"
            f"timeouts: {{scale: {guest.processor.slowness}}}"
            f"{section}{settings}"
        )
        fingerprint = guest("ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]
        mlops("hosts", "trust", "--yes", "--fingerprint", fingerprint)
        yield mlops


@pytest.fixture(scope="module")
def installed(mlops: Workstation) -> dict:
    """The report of the first `up`."""
    return json.loads(mlops("up", "--yes", "--json"))


def passed(smoke: dict) -> set[str]:
    assert smoke["ok"]
    return {check["id"] for check in smoke["checks"] if check["result"] == "ok"}


def test_the_first_plan_sees_the_real_kernel(mlops: Workstation) -> None:
    plan = json.loads(mlops("plan", "--json", rc=2))
    assert plan["problems"] == []
    changes = json.dumps([step["changes"] for step in plan["steps"]])
    assert "swap" in changes
    assert "br_netfilter" in changes


def test_up_ends_with_a_passed_smoke_test(installed: dict, guest: Guest) -> None:
    assert passed(installed["smoke"]) >= {"pods-start", "dns", "service"}
    assert guest("swapon --show") == ""
    confined = guest('pid=$(pgrep --oldest -x coredns); cat "/proc/$pid/attr/current" "/proc/$pid/cgroup"')
    assert confined.startswith("cri-containerd.apparmor.d (enforce)\n0::/kubepods.slice/")


@pytest.mark.usefixtures("installed")
def test_after_a_reboot_the_pods_return_and_the_plan_is_empty(mlops: Workstation, guest: Guest) -> None:
    guest.reboot()
    # For a while the API shows the pods as they were before the reboot. CoreDNS starts last: it needs Flannel.
    assert guest.wait_for(lambda: guest("pgrep -x coredns", rc=None), 180)
    guest(f"{KUBECTL} wait --for=condition=Ready --timeout=5m --all-namespaces --all pods")
    assert json.loads(mlops("plan", "--json"))["empty"]
    assert guest("swapon --show") == ""
