"""Requirements of the lab: root permissions and some packages of the distribution."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable

from mlops_infra.lab.errors import LabError
from mlops_infra.lab.shell import run

__all__ = ["PROGRAMS", "install_missing", "missing_packages", "need_programs", "need_root"]

PROGRAMS = {
    "systemd-nspawn": "systemd-container",
    "mmdebstrap": "mmdebstrap",
    "ssh-keygen": "openssh-client",
    "ip": "iproute2",
    "iptables": "iptables",
    "ethtool": "ethtool",
    "docker-registry": "docker-registry",
    "curl": "curl",
    "mkfs.ext4": "e2fsprogs",
    "nsenter": "util-linux",
    "zstd": "zstd",
    "modprobe": "kmod",
}
"""The Debian package of each program."""


def need_root() -> None:
    """Raises LabError without root permissions, which namespaces, mounts and cgroups need."""
    if os.geteuid() != 0:
        raise LabError(
            "the lab needs root permissions on this machine",
            remedy="sudo mlops-infra lab up",
            cause="it creates namespaces",
        )


def missing_packages(which: Callable[[str], str | None] = shutil.which) -> tuple[str, ...]:
    return tuple(sorted({package for program, package in PROGRAMS.items() if which(program) is None}))


def need_programs() -> None:
    """Raises LabError with the missing programs and the command that installs them."""
    missing = missing_packages()
    if missing:
        raise LabError(
            f"missing on this machine: {', '.join(missing)}",
            remedy=f"mlops-infra lab up --install   (or: apt-get install {' '.join(missing)})",
        )


def install_missing(say: Callable[[str], None]) -> None:
    """Installs missing packages with apt-get. Raises LabError with the error message of apt-get."""
    missing = missing_packages()
    if not missing:
        return
    if shutil.which("apt-get") is None:
        raise LabError("automatic installation needs Debian or Ubuntu", remedy=f"install {' '.join(missing)}")
    say(f"installing {', '.join(missing)}")
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    run(["apt-get", "-q", "update"], timeout=300, environment=environment)
    run(["apt-get", "-q", "-y", "--no-install-recommends", "install", *missing], timeout=900, environment=environment)
    if "docker-registry" in missing and shutil.which("systemctl"):
        # The package starts a service on port 5000 of this machine; the lab runs a separate one in its own network.
        run(["sh", "-c", "systemctl disable --now docker-registry 2>/dev/null || true"])
