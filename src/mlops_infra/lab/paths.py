"""Paths and names that the lab uses on this machine."""

from __future__ import annotations

import hashlib
import os
import re
from pathlib import Path

from mlops_infra.cache import cache_directory

__all__ = [
    "BRIDGE",
    "CGROUP",
    "HOSTS",
    "INSIDE",
    "LOCK",
    "MIRROR_CGROUP",
    "NAMESPACE_PREFIX",
    "NAS",
    "NETWORK_NAMESPACE",
    "STATE",
    "STATE_FILE",
    "cache",
    "host_directory",
    "namespace_of",
    "veth_of",
]

_INSTANCE = re.sub("[^a-z0-9]", "", os.environ.get("MLOPS_INFRA_LAB_INSTANCE", ""))
"""A suffix (letters and digits) for the names of a second lab, used by tests."""

NETWORK_NAMESPACE = f"lab{_INSTANCE}-net"
"""The namespace of the bridge and the mirror; commands with `--lab` join it."""
INSIDE = ("ip", "netns", "exec", NETWORK_NAMESPACE)
"""The start of a command that runs in that namespace."""
NAMESPACE_PREFIX = f"lab{_INSTANCE}-"
BRIDGE = "br0"
CGROUP = f"mlops-infra-lab{_INSTANCE}"
"""The directory for lab hosts in every cgroup hierarchy."""
MIRROR_CGROUP = "@mirror"
"""Next to the directories of hosts; not a valid host name (RFC 1123)."""
STATE = Path(f"/var/lib/mlops-infra-lab{_INSTANCE}")
"""The disks of hosts and the state file. Owned by root, removed by `lab down`. A machine can have one lab."""
STATE_FILE = STATE / "lab.json"
HOSTS = STATE / "hosts"
NAS = STATE / "nas-stand-in"
"""All hosts mount this directory as the storage of `ml.shared`."""
LOCK = Path(f"/run/lock/mlops-infra-lab{_INSTANCE}.lock")
_LINK_NAME_LENGTH = 15  # IFNAMSIZ - 1


def cache() -> Path:
    """The cache for root file systems and the mirror, shared by all labs: `~/.cache/mlops-infra/lab` or below
    XDG_CACHE_HOME."""
    return cache_directory() / "lab"


def host_directory(name: str) -> Path:
    return HOSTS / name


def namespace_of(name: str) -> str:
    """The network namespace of a host."""
    return f"{NAMESPACE_PREFIX}{name}"


def veth_of(name: str) -> str:
    """The interface of a host's cable on the bridge: `v-NAME`, shortened with a digest if it is too long for Linux."""
    plain = f"v-{name}"
    if len(plain) <= _LINK_NAME_LENGTH:
        return plain
    digest = hashlib.sha256(name.encode()).hexdigest()[:5]
    return f"v-{name[: _LINK_NAME_LENGTH - 8]}-{digest}"
