"""GPUs for lab hosts: a stand-in for NVIDIA's driver, and its faults."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

from mlops_infra.builds.golang import find_go
from mlops_infra.builds.recipes.gpu import DRIVER_PACKAGE, DRIVER_VERSIONS, driver_package
from mlops_infra.core import Emit
from mlops_infra.lab.clients import ssh_command
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.shell import succeeds
from mlops_infra.lab.twin import TwinHost
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import say_through

__all__ = ["install_driver", "report_xid"]

_XID = (
    "echo 79 >/run/nvidia-stand-in/xid && "
    "echo 'NVRM: Xid (PCI:0000:a0:00): 79, GPU has fallen off the bus.' | systemd-cat -t kernel"
)
"""Lab hosts have no kernel log of their own."""


def install_driver(hosts: Sequence[TwinHost], config: Path, emit: Emit) -> None:
    """On those of the hosts that lack it, as an administrator would before `up`."""
    say, cache = say_through(emit), MirrorLayout(default_directory()).products
    for host in (one for one in hosts if not succeeds(ssh_command(one, config, ["dpkg", "-s", DRIVER_PACKAGE]))):
        with tempfile.TemporaryDirectory() as folder:
            package = driver_package(DRIVER_VERSIONS[0], cache, find_go(cache, say)).write(Path(folder)).read_bytes()
        command = ssh_command(host, config, ["cat >/run/driver.deb && dpkg -i /run/driver.deb"], as_root=True)
        run(command, stdin=package, what=f"install {DRIVER_PACKAGE} on {host.name}")
        say(f"{host.name} has two GPUs, with a stand-in for NVIDIA's driver")


def report_xid(host: TwinHost, config: Path) -> None:
    """The first GPU reports Xid 79 until the host boots again."""
    if not succeeds(ssh_command(host, config, [_XID], as_root=True)):
        raise LabError(
            "it has no GPU, or is not running", host=host.name, remedy="set `gpu: nvidia`, then mlops-infra lab up"
        )
