"""The mirror in the lab: it serves on the address of the bridge, and stops with the lab."""

from __future__ import annotations

import shutil
from pathlib import Path

from mlops_infra.lab.cgroup import Hierarchies
from mlops_infra.lab.paths import MIRROR_CGROUP, NETWORK_NAMESPACE, STATE
from mlops_infra.lab.twin import Twin
from mlops_infra.mirror import MirrorFacts, MirrorServer

__all__ = ["is_serving", "serve", "stop"]

_HOME = STATE / "mirror"


def _server(directory: Path, address: str) -> MirrorServer:
    return MirrorServer(directory, address, namespace=NETWORK_NAMESPACE, state=_HOME)


def is_serving() -> bool:
    """Whether both processes of the mirror are running, according to their pid files."""
    return _server(_HOME, "").running()


def serve(mirror: MirrorFacts, twin: Twin, site: Path, hierarchies: Hierarchies) -> None:
    """Serves the mirror in the lab's network.

    The signing key is stored at the path in the overlay. Both processes run in a cgroup of the lab, where `lab down`
    finds them.
    """
    server = _server(mirror.directory, twin.bridge_address)
    server.start()
    hierarchies.adopt(MIRROR_CGROUP, tuple(server.pids().values()))
    shutil.copyfile(mirror.key_file, site / "apt-key.asc")


def stop() -> None:
    """Stops the mirror, if it is running, with its pid files."""
    if _HOME.is_dir():
        _server(_HOME, "").stop()
