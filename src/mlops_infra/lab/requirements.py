"""Requirements of the lab: root permissions and some packages of the distribution.

`make demo` checks the machine before anything is installed. This module and those that it imports therefore use only
the standard library.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

from mlops_infra.lab.errors import LabError
from mlops_infra.lab.fitness import DEMOS, Machine, obstacles
from mlops_infra.lab.shell import run, succeeds

__all__ = ["COMPILER", "PROGRAMS", "demo_report", "install_missing", "missing_packages", "need_programs", "need_root"]

PROGRAMS = {
    "systemd-nspawn": "systemd-container",
    "mmdebstrap": "mmdebstrap",
    "/usr/share/keyrings/debian-archive-keyring.gpg": "debian-archive-keyring",
    "ssh-keygen": "openssh-client",
    "ip": "iproute2",
    "iptables": "iptables",
    "ethtool": "ethtool",
    "docker-registry": "docker-registry",
    "curl": "curl",
    "gpg": "gpg",
    "gpg-agent": "gpg-agent",
    "mkfs.ext4": "e2fsprogs",
    "nsenter": "util-linux",
    "zstd": "zstd",
    "modprobe": "kmod",
}
"""The Debian package of each program or file."""
COMPILER = {"gcc": "gcc", "/usr/include/stdio.h": "libc6-dev"}
"""The same for a mirror that is built from source, and for the stand-in for NVIDIA's driver."""
_INSTEAD = (
    "Instead: run `make demo` in a virtual machine with Debian 13 (2 cores, 6 GiB of memory, 30 GiB of disk),\n"
    "or install the platform on such a machine: `mlops-infra docs small-platforms`."
)


def need_root() -> None:
    """Raises LabError without root permissions, which namespaces, mounts and cgroups need."""
    if os.geteuid() != 0:
        raise LabError(
            "the lab needs root permissions on this machine",
            remedy="sudo mlops-infra lab up",
            cause="it creates namespaces",
        )


def _find(name: str) -> str | None:
    return shutil.which(name) or (name if name.startswith("/") and Path(name).exists() else None)


def missing_packages(
    which: Callable[[str], str | None] = _find, needed: Mapping[str, str] = PROGRAMS
) -> tuple[str, ...]:
    return tuple(sorted({package for program, package in needed.items() if which(program) is None}))


def need_programs() -> None:
    """Raises LabError with the missing programs and the command that installs them."""
    missing = missing_packages()
    if missing:
        raise LabError(
            f"missing on this machine: {', '.join(missing)}",
            remedy=f"mlops-infra lab up --install   (or: apt-get install {' '.join(missing)})",
        )


def install_missing(say: Callable[[str], None], needed: Mapping[str, str] = PROGRAMS) -> None:
    """Installs missing packages with apt-get. Raises LabError with the error message of apt-get."""
    missing = missing_packages(needed=needed)
    if not missing:
        return
    if shutil.which("apt-get") is None:
        raise LabError("automatic installation needs Debian or Ubuntu", remedy=f"install {' '.join(missing)}")
    say(f"installing {', '.join(missing)}")
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    apt = ["apt-get", "-q", "-y", "-o", "DPkg::Lock::Timeout=300"]
    run([*apt, "update"], timeout=900, environment=environment)
    run([*apt, "--no-install-recommends", "--no-remove", "install", *missing], timeout=1800, environment=environment)
    if "docker-registry" in missing:
        # The package starts a service on port 5000 of this machine; the lab runs a separate one in its own network.
        succeeds(["systemctl", "disable", "docker-registry"])
        succeeds(["systemctl", "stop", "docker-registry"])


def demo_report(demo: str = "demo") -> str:
    """What this machine has for one of DEMOS, and what will be installed. Exits with the reasons if it cannot run."""
    if demo not in DEMOS:
        sys.exit(f"`make {demo}` is not a demo. Choose one of: {', '.join(f'`make {name}`' for name in DEMOS)}.")
    machine = Machine.this(DEMOS[demo])
    found = list(obstacles(machine, DEMOS[demo]))
    missing = missing_packages() if machine.system == "Linux" else ()
    if missing and shutil.which("apt-get") is None:
        found.append(f"these Debian packages are missing, and this machine has no apt: {', '.join(missing)}")
    if found:
        sys.exit("\n".join(("The lab cannot run on this machine:", *(f"  - {text}" for text in found), _INSTEAD)))
    lines = [f"This machine can run the lab: {machine}."]
    if missing:
        lines.append(f"apt will install: {', '.join(missing)}. No service of theirs stays enabled.")
    if compiler := missing_packages(needed=COMPILER):
        lines.append(f"For simulated GPUs, or if the public registries cannot be reached, also: {', '.join(compiler)}.")
    lines.append("`mlops-infra lab down` removes the lab and restores the kernel's settings.")
    return "\n".join(lines)
