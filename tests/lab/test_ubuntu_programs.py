"""A platform on one host with the programs of Ubuntu 26.04: uutils instead of GNU's coreutils, and sudo-rs."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from instances import free_instance
from platform_lab import MAIN, PlatformLab, wait_for

from reference_platform import pinned_text
from ubuntu_programs import coreutils, sudo_rs

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.covers("engine/protocol", "templates/hosts", "templates/operations"),
]

CONFIG = """\
name: ubuntu
ssh: {user: ubuntu}
hosts: {masters: [{name: one, address: 10.110.190.22}]}
monitoring: {enabled: false}
"""
REPLACE = """\
set -e
chmod 755 /usr/lib/uutils
chmod 4755 /usr/lib/sudo-rs
for name in $(/usr/lib/uutils --list); do
  [ ! -e "/usr/bin/$name" ] || ln -sf /usr/lib/uutils "/usr/bin/$name"
done
/usr/bin/ln -sf /usr/lib/sudo-rs /usr/bin/sudo
stat --version | grep -q uutils
sudo --version | grep -q sudo-rs
"""


@pytest.fixture(scope="module")
def one(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PlatformLab]:
    lab = PlatformLab(tmp_path_factory.mktemp("ubuntu") / "cluster.yaml", free_instance("u"))
    lab.config.write_text(pinned_text(CONFIG))
    try:
        lab("lab", "up", "--install", "--yes", timeout=1800)
        for program, name in ((coreutils("0.8.0"), "uutils"), (sudo_rs(), "sudo-rs")):
            copy(lab, program, f"/usr/lib/{name}")
        lab.on("one", REPLACE)
        yield lab
    finally:
        lab.run("lab", "down")


def copy(lab: PlatformLab, program: Path, to: str) -> None:
    command = [sys.executable, "-c", MAIN, "lab", "exec", "one", "--", f"cat >{to}"]
    with program.open("rb") as file:
        subprocess.run(command, env=lab.environment, stdin=file, check=True, timeout=120)


def test_a_platform_lives_on_a_host_with_the_programs_of_ubuntu(one: PlatformLab) -> None:
    assert one.up()["smoke"]["ok"]
    assert one.json("plan")["empty"]
    wait_for(lambda: one.run("--lab", "doctor").returncode == 0, timeout=240, every=3)
    one("--lab", "backup", "etcd", "--yes")
    assert one.json("backup", "verify")["ok"]
    # It ends with `up`, `smoke` and `doctor`.
    one("--lab", "backup", "restore", "--roll-back", "--yes", timeout=900)
