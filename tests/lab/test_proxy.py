"""Hosts that reach the internet through a proxy: what is at the site does not go through it."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from platform_lab import HOSTS, INSTANCE, PlatformLab, wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers("phases/host/proxy.py", "phases/outbound.py"),
]

ADDRESS = "10.110.190.1"
PORT = 3128


@pytest.fixture(scope="module")
def asked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The log of tinyproxy in the lab's network. It is only unpacked: its package would start a service here."""
    there = tmp_path_factory.mktemp("proxy")
    subprocess.run(["apt-get", "download", "-q", "tinyproxy-bin"], cwd=there, check=True)
    subprocess.run(["dpkg", "-x", *there.glob("*.deb"), there], check=True)
    config, log = there / "tinyproxy.conf", there / "log"
    config.write_text(f'Port {PORT}\nListen {ADDRESS}\nTimeout 10\nLogFile "{log}"\nLogLevel Connect\n')
    program = ["ip", "netns", "exec", f"lab{INSTANCE}-net", there / "usr/bin/tinyproxy", "-d", "-c", config]
    child = subprocess.Popen(program)
    wait_for(log.exists, 10)
    yield log
    child.terminate()
    child.wait()


def test_only_what_is_outside_goes_through_the_proxy(minimal: PlatformLab, asked: Path) -> None:
    before = minimal.config.read_text()
    minimal.config.write_text(before.replace("\nhost:\n", f"\nhost:\n  http_proxy: http://{ADDRESS}:{PORT}\n"))
    try:
        # As sites do it; commands of mlops-infra must not follow it.
        for name in HOSTS[:5]:
            minimal.on(name, f"echo https_proxy=http://{ADDRESS}:{PORT} >/etc/environment")
        assert minimal.up()["smoke"]["ok"]
        assert minimal.json("plan")["empty"]
        minimal.on("worker-1", "crictl pull docker.io/library/busybox:1.36.1")
        for name in HOSTS[:5]:
            minimal.on(name, "apt-get -q update")
        assert "Request" not in asked.read_text()

        minimal.on("worker-1", "crictl pull registry.example.org/team/app:1", check=False)
        minimal.on("worker-1", "echo 'deb [trusted=yes] http://deb.example.org/ a b' >/tmp/list")
        minimal.on("worker-1", "apt-get -q update -o Dir::Etc::sourcelist=/tmp/list", check=False)
        time.sleep(1)
        said = asked.read_text()
        assert "CONNECT registry.example.org:443" in said
        assert "GET http://deb.example.org/" in said
    finally:
        for name in HOSTS[:5]:
            minimal.on(name, ": >/etc/environment")
        minimal.config.write_text(before)
        minimal.up()
    assert not minimal.on("worker-1", "systemctl show containerd -p Environment --value | grep -i proxy || :")
