"""The status of the lab and its hosts."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from mlops_infra.lab import host, mirroring, network, state
from mlops_infra.lab.cgroup import discover
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.host import HostStatus
from mlops_infra.lab.requirements import need_programs, need_root

__all__ = ["LabStatus", "need_free_machine", "statuses"]


@dataclass(frozen=True, slots=True)
class LabStatus:
    """`bridge`: the address of this machine in the lab; `mirror`: whether the mirror is running there."""

    name: str
    config: Path
    bridge: str
    mirror: bool
    hosts: tuple[HostStatus, ...]

    def as_data(self) -> dict[str, Any]:
        """The output of `lab status --json` (docs/reference/lab.md)."""
        return {**asdict(self), "config": str(self.config), "hosts": [asdict(one) for one in self.hosts]}


def need_free_machine() -> None:
    """Raises LabError where no lab can be started: without root or a program, and beside another lab."""
    need_root()
    need_programs()
    found = state.load()
    if found is not None or network.namespace_exists():
        whose = f" of {found.config}" if found else ""
        raise LabError(
            f"there is a lab{whose} on this machine already",
            cause="a machine can have only one lab, and this command starts and removes its own",
            remedy=f"mlops-infra{f' -c {found.config}' if found else ''} lab down   deletes it and all that is on it",
        )


def statuses(config: Path | None = None) -> LabStatus:
    """The status of the lab and its hosts. Raises LabError like `state.current`."""
    lab = state.current(config)
    hierarchies = discover()
    with ThreadPoolExecutor(max(1, len(lab.twin.hosts))) as pool:
        hosts = tuple(pool.map(lambda one: host.status(one, hierarchies), lab.twin.hosts))
    return LabStatus(lab.twin.name, lab.config, lab.twin.bridge_address, mirroring.is_serving(), hosts)
