"""The OCI specification from which containerd starts each container: its built-in one, without NET_RAW.

With raw sockets a pod can pose as another pod of its node. The Pod Security level `baseline` refuses to add the
capability, but does not drop it. An admission policy can change pods only from Kubernetes 1.36 on, and one that
refused them would stop the users' existing workloads.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from mlops_infra.core import Handler
from mlops_infra.resources import File

__all__ = ["base_spec_file", "cri_settings"]

_PATH = "/etc/containerd/base-spec.json"
_CAPABILITIES = (
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
)
_MOUNTS = (
    ("/proc", "proc", "proc", "nosuid noexec nodev"),
    ("/dev", "tmpfs", "tmpfs", "nosuid strictatime mode=755 size=65536k"),
    ("/dev/pts", "devpts", "devpts", "nosuid noexec newinstance ptmxmode=0666 mode=0620 gid=5"),
    ("/dev/shm", "tmpfs", "shm", "nosuid noexec nodev mode=1777 size=65536k"),  # noqa: S108 - in the container
    ("/dev/mqueue", "mqueue", "mqueue", "nosuid noexec nodev"),
    ("/sys", "sysfs", "sysfs", "nosuid noexec nodev ro"),
)


def base_spec_file(restart: Handler) -> File:
    """Returns the file. containerd reads it when it starts.

    It has no `rlimits`, so pods inherit the limits of containerd. The kubelet names the masked and read-only paths.
    """
    capabilities = [f"CAP_{name}" for name in _CAPABILITIES]
    spec = {
        "ociVersion": "1.1.0",
        "root": {"path": "rootfs"},
        "process": {
            "user": {"uid": 0, "gid": 0},
            "cwd": "/",
            "capabilities": dict.fromkeys(("bounding", "effective", "permitted"), capabilities),
            "noNewPrivileges": True,
        },
        "mounts": [
            {"destination": destination, "type": kind, "source": source, "options": options.split()}
            for destination, kind, source, options in _MOUNTS
        ],
        "linux": {
            "resources": {"devices": [{"allow": False, "access": "rwm"}]},
            "namespaces": [{"type": kind} for kind in ("pid", "ipc", "uts", "mount", "network")],
        },
    }
    return File(_PATH, json.dumps(spec, indent=2) + "\n", notifies=(restart,))


def cri_settings(of_site: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the settings of the CRI plugin that use the file, also for the runtimes in the site's own settings."""
    runtimes = ("runc", *of_site.get("containerd", {}).get("runtimes", {}))
    return {
        # Lets `ping` use ICMP sockets instead of raw ones. It is the default since containerd 2.
        "enable_unprivileged_icmp": True,
        "containerd": {"runtimes": {name: {"base_runtime_spec": _PATH} for name in runtimes}},
    }
