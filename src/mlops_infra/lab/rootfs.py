"""The root file systems of lab hosts, built once with mmdebstrap and shared by all hosts."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.lab.paths import cache
from mlops_infra.lab.shell import run

__all__ = ["DEBIAN_12", "DEBIAN_13", "ensure_rootfs", "recipe_digest", "rootfs_path"]

DEBIAN_12 = "bookworm"
DEBIAN_13 = "trixie"

# The packages of a minimal server installation: no Python, no Kubernetes, no curl.
_PACKAGES = (
    "apt",
    "ca-certificates",
    "dbus",
    "iproute2",
    "kmod",
    "login",
    "openssh-server",
    "passwd",
    "procps",
    "sudo",
    "systemd",
    "systemd-sysv",
)
_OF_RELEASE = {DEBIAN_13: ("systemd-resolved",)}
"""Hosts with Debian 13 run systemd-networkd and systemd-resolved, as Ubuntu does. Debian 12 stands for ifupdown."""
_EXCLUDED = ("/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*")
# A container has no terminals and devices.
_MASKED = ("getty@tty1", "console-getty", "systemd-udevd", "systemd-firstboot")

# cgroup v1 only: nspawn mounts the controllers read-only. "remount,rw" fails with EBUSY, "remount,bind,rw" works.
# The kubelet needs shared mount propagation for bidirectional mounts; on a real machine systemd sets it.
# /run is noexec, as initramfs-tools mounts it on Debian and Ubuntu.
# Files of the host cover what belongs to the machine: `swapoff -a` would turn off its swap, and the kubelet would make
# it panic on an oops. The kubelet writes nothing where it finds its own values.
_PREPARE = """\
#!/bin/sh
for c in /sys/fs/cgroup/*/; do
  [ ! -e "$c/cgroup.clone_children" ] || mount -o remount,bind,rw "$c" || :
done
mount -o remount,bind,nosuid,nodev,noexec /run
cover() {
  echo "$2" >"/run/lab-${1##*/}" && mount --bind "/run/lab-${1##*/}" "$1"
}
cover /proc/swaps "$(head -n 1 /proc/swaps)"
cover /proc/sys/kernel/panic 10
cover /proc/sys/kernel/panic_on_oops 1
cover /proc/sys/vm/panic_on_oom 0
mount --make-rshared /
exit 0
"""
_PREPARE_UNIT = """\
[Unit]
Description=Give this container the mounts of a machine
DefaultDependencies=no
Before=sysinit.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/sbin/lab-cgroup

[Install]
WantedBy=sysinit.target
"""
# /dev/kmsg is that of this machine, for the kubelet; the journals of the hosts do not store its messages.
_JOURNAL = """\
[Journal]
ReadKMsg=no
"""
# With a writable /sys it would wait for udev.
_NETWORKD = """\
[Service]
BindReadOnlyPaths=/sys
"""
_REVISION = 1


@dataclass(frozen=True, slots=True)
class _File:
    path: str
    text: str
    mode: int


_FILES = (
    _File("usr/local/sbin/lab-cgroup", _PREPARE, 0o755),
    _File("etc/systemd/system/lab-cgroup.service", _PREPARE_UNIT, 0o644),
    _File("etc/systemd/journald.conf.d/lab.conf", _JOURNAL, 0o644),
    _File("etc/systemd/system/systemd-networkd.service.d/lab.conf", _NETWORKD, 0o644),
)


def _packages(codename: str) -> tuple[str, ...]:
    return (*_PACKAGES, *_OF_RELEASE.get(codename, ()))


def recipe_digest(codename: str) -> str:
    """A digest (12 hex digits) of the recipe: a changed recipe gets a new root file system."""
    recipe = repr((codename, _packages(codename), _EXCLUDED, _MASKED, _FILES, _REVISION))
    return hashlib.sha256(recipe.encode()).hexdigest()[:12]


def rootfs_path(codename: str) -> Path:
    return cache() / f"rootfs-{codename}-{recipe_digest(codename)}"


def ensure_rootfs(codename: str, say: Callable[[str], None]) -> Path:
    """The root file system of a Debian release. It is built if missing, which takes half a minute once per machine.

    It is renamed at the end, so that an interrupted build is never used.
    """
    final = rootfs_path(codename)
    if final.is_dir():
        return final
    final.parent.mkdir(parents=True, exist_ok=True)
    with (final.parent / f"rootfs-{codename}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # a second process waits for the first one
        if not final.is_dir():
            say(f"building the {codename} root file system (once per machine, about half a minute)")
            _build(codename, final)
            _remove_unused(codename, final)
    return final


def _build(codename: str, final: Path) -> None:
    for stale in final.parent.glob(f".rootfs-{codename}-*"):
        shutil.rmtree(stale, ignore_errors=True)
    work = Path(tempfile.mkdtemp(prefix=f".rootfs-{codename}-", dir=final.parent))
    try:
        root = work / "root"
        run(_mmdebstrap(codename, root), timeout=1200, environment={**os.environ, "TMPDIR": "/var/tmp"})  # noqa: S108
        _finish(root)
        root.rename(final)
    finally:
        shutil.rmtree(work, ignore_errors=True)


def _remove_unused(codename: str, final: Path) -> None:
    """Removes root file systems of earlier recipes, unless the disk of a host uses them (disk.attach)."""
    used = {link.readlink() for link in Path("/var/lib").glob("mlops-infra-lab*/hosts/*/rootfs") if link.is_symlink()}
    for old in final.parent.glob(f"rootfs-{codename}-*"):
        if old.is_dir() and old not in used | {final}:
            shutil.rmtree(old, ignore_errors=True)


def _mmdebstrap(codename: str, root: Path) -> list[str]:
    return [
        "mmdebstrap",
        "--quiet",
        "--variant=minbase",
        "--mode=root",
        '--aptopt=Acquire::Languages "none"',
        *(f"--dpkgopt=path-exclude={pattern}" for pattern in _EXCLUDED),
        f"--include={','.join(_packages(codename))}",
        codename,
        str(root),
    ]


def _finish(root: Path) -> None:
    """Removes everything that must differ between hosts, and all package sources: the lab has no internet access."""
    for path in [root / "etc/machine-id", *root.glob("etc/ssh/ssh_host_*"), root / "etc/hostname"]:
        path.unlink(missing_ok=True)
    for path in [*root.glob("etc/apt/sources.list.d/*"), *root.glob("var/lib/apt/lists/*Packages*")]:
        path.unlink()
    for path in root.glob("var/lib/apt/lists/*Release*"):
        path.unlink()
    (root / "etc/apt/sources.list").write_text("")
    (root / "etc/resolv.conf").unlink(missing_ok=True)
    for file in _FILES:
        path = root / file.path
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(file.text)
        path.chmod(file.mode)
    run(["systemctl", f"--root={root}", "--quiet", "mask", *_MASKED])
    run(["systemctl", f"--root={root}", "--quiet", "enable", "lab-cgroup.service"])
