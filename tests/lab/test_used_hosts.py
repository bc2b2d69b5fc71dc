"""Hosts that were used before, with Debian's own packages: each works, or preflight refuses it with a command."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from instances import free_instance
from platform_lab import PlatformLab, wait_for

from mlops_infra.lab.overlay import APT_PORT
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.apt_repository import packages_index
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.debian import closure
from mlops_infra.mirror.progress import say_through
from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.usefixtures("can_have_a_lab"),
    pytest.mark.covers("phases/preflight", "phases/host", "templates/hosts"),
    pytest.mark.independent,
]

PACKAGES = ("docker.io", "ntpsec", "ufw", "firewalld")
MIRROR = f"http://10.110.190.1:{APT_PORT}"
CONFIG = """\
name: used
ssh: {user: ubuntu}
hosts:
  lb: [{name: lb-1, address: 10.110.190.21}]
  masters:
    - {name: master-1, address: 10.110.190.22, taints: []}
"""
SECOND_MASTER = "    - {name: master-2, address: 10.110.190.23, taints: []}\n"
SMALL = "metallb: {enabled: false}\ningress: {controller: none}\nmonitoring: {enabled: false}\n"
UFW = "ufw allow 22/tcp && ufw logging off && ufw --force enable"
# Lab hosts share the clock of this machine.
NO_CLOCK = """mkdir -p /etc/systemd/system/ntpsec.service.d
printf '[Service]\\nCapabilityBoundingSet=~CAP_SYS_TIME\\n' >/etc/systemd/system/ntpsec.service.d/lab.conf"""
# A stand-in for Docker's own package: Debian's dockerd under its name, with its dependency.
DOCKER_CE = """set -e; cd /var/tmp; apt-get -q download docker.io; dpkg-deb -R docker.io_*.deb ce
sed -i -e 's/^Package: .*/Package: docker-ce/' -e '/^Conflicts:/d' \\
  -e 's/^Depends: .*/Depends: containerd.io (>= 1.6.24), iptables, tini, adduser/' ce/DEBIAN/control
dpkg-deb -Znone -b ce ce.deb
apt-get -qy --no-install-recommends install ./ce.deb 'containerd.io=1.7.27*'; rm -r ce ./*.deb"""
OWN_ROOT = """mkdir -p /etc/containerd; echo 'root = "/srv/containerd"' >/etc/containerd/config.toml"""


@contextmanager
def used_lab(directory: Path, config: str) -> Iterator[PlatformLab]:
    """Its hosts have a repository with PACKAGES."""
    lab = PlatformLab(directory / "cluster.yaml", free_instance("d"))
    lab.config.write_text(pinned_text(config))
    debs = closure("trixie", Cache(default_directory().parent / "tests"), say_through(None), PACKAGES)
    served = None
    try:
        lab("lab", "up", "--install", "--yes", timeout=1800)
        served = Path(tempfile.mkdtemp(prefix="used-", dir=default_directory() / "files"))
        for deb in debs.glob("*.deb"):
            os.link(deb, served / deb.name.replace("%3a", "."))
        (served / "Packages").write_text(packages_index(served))
        for host in ("lb-1", "master-1", *(["master-2"] if SECOND_MASTER in config else [])):
            source = f"deb [trusted=yes] {MIRROR}/files/{served.name} ./"
            lab.on(host, f"echo '{source}' >/etc/apt/sources.list.d/used.list; apt-get -q update")
        yield lab
    finally:
        lab.run("lab", "down")
        if served:
            shutil.rmtree(served)


def install(lab: PlatformLab, host: str, packages: str) -> None:
    lab.on(host, f"DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends install {packages}")


def move_disk(lab: PlatformLab, host: str, name: str, *, link: bool) -> None:
    """Mounts the disk that the lab has at /var/lib/NAME at /srv/NAME instead."""
    old, new = f"/var/lib/{name}", f"/srv/{name}"
    lab.on(host, f"mkdir {new} && mount --bind {old} {new} && umount {old} && rmdir {old}")
    if link:
        lab.on(host, f"ln -s {new} {old}")


def refusals(lab: PlatformLab) -> dict[tuple[str, str], str]:
    """The remedies by host and message."""
    return {(one["host"], one["brief"]): one["remedy"] for one in lab.json("plan", rc=3)["problems"]}


def follow(lab: PlatformLab, found: dict[tuple[str, str], str]) -> None:
    """Runs the command at the end of each remedy, after its last words."""
    for (host, _), remedy in found.items():
        lab.on(host, remedy.rpartition(": ")[2])


def test_used_hosts_are_refused_before_anything_is_written_and_accepted_after_the_remedies(tmp_path: Path) -> None:
    with used_lab(tmp_path, CONFIG + SMALL) as lab:
        lab.on("master-1", NO_CLOCK)
        install(lab, "master-1", "docker.io ntpsec ufw")
        lab.on("master-1", f"{UFW} && {OWN_ROOT}")
        install(lab, "lb-1", "firewalld")
        lab.on("lb-1", "systemctl start firewalld")

        found = refusals(lab)
        assert sorted(found) == [
            ("lb-1", "firewalld blocks 6443/tcp from master-1, clients"),
            ("master-1", "containerd keeps its data in /srv/containerd, and would move to /var/lib/containerd"),
            ("master-1", "ufw blocks 6443/tcp, 10250/tcp from lb-1, pods"),
        ]
        assert "preflight refuses" in lab.run("--lab", "up", "--yes").stderr
        lab.on("master-1", "systemctl is-active docker && [ ! -e /var/lib/mlops-infra ]")

        follow(lab, found)
        plan = lab.json("plan", rc=2)
        assert not [note for note in plan["notes"] if "block" in note or "cannot" in note]
        assert ("master-1", "packages:containerd") not in lab.changes(plan), "that of docker.io stays"
        assert "ntpsec installed" in lab.changes(plan)["master-1", "packages:time"], "the lab asks for chrony"

        overlay = lab.state / "overlay.yaml"
        overlay.write_text(overlay.read_text().replace("time_sync: chrony", "time_sync: auto"))
        assert ("master-1", "packages:time") not in lab.changes(lab.json("plan", rc=2))


def test_a_platform_lives_on_used_hosts(tmp_path: Path) -> None:
    with used_lab(tmp_path, CONFIG + SECOND_MASTER + SMALL) as lab:
        for host in ("lb-1", "master-1", "master-2"):
            install(lab, host, "ufw")
            lab.on(host, UFW)
        for host in ("master-1", "master-2"):
            lab.on(host, "mkdir -m 700 /var/lib/etcd/lost+found")
            move_disk(lab, host, "containerd", link=host == "master-2")
        move_disk(lab, "master-1", "etcd", link=True)
        lab.on("master-1", OWN_ROOT)
        source = "/etc/apt/sources.list.d/docker.list"
        lab.on("master-2", f"echo 'deb [trusted=yes] {MIRROR}/apt/trixie ./' >{source}; apt-get -q update")
        lab.on("master-2", f"{DOCKER_CE}; rm {source}")
        follow(lab, refusals(lab))

        assert lab.up()["smoke"]["ok"]
        assert lab.json("plan")["empty"]
        lab.on("master-1", "[ -d /srv/etcd/member ] && [ -d /srv/containerd/io.containerd.content.v1.content ]")
        lab.on("master-2", "systemctl is-active docker")
        # metrics-server is a pod, and reads the kubelet of its own node too.
        wait_for(lambda: "unknown" not in lab.kubectl("top nodes || echo unknown"))

        lab("--lab", "backup", "etcd", "--yes")
        lab("--lab", "backup", "restore", "--roll-back", "--yes", timeout=900)
        lab("--lab", "reset", "--yes", "--allow-volume-loss")
        for host in ("master-1", "master-2"):
            assert lab.on(host, "ls -A /var/lib/etcd/") == "lost+found\n"
        lab.on("master-2", "systemctl is-active docker containerd")
