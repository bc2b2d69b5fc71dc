"""Whether the objects fit on each node that a new instance of Garage could get. The scheduler knows no disks."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from shlex import quote

from mlops_infra.addons.ml.garage_nodes import is_chosen
from mlops_infra.addons.ml.object_store import store_of_claim
from mlops_infra.addons.ml.room import parse_space, space_of
from mlops_infra.addons.ml.shared import NAMESPACE
from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.app.outage.situation import Situation
from mlops_infra.core import Command
from mlops_infra.errors import InfraError
from mlops_infra.model.sections.ml import GARAGE
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["replacement_findings", "room_findings"]


def replacement_findings(now: Situation, leaving: str) -> list[PreflightFinding]:
    """Judges the nodes that could get the instance of a node that leaves."""
    homes = {
        claim.node for claim in now.claims if claim.namespace == NAMESPACE and store_of_claim(claim.name) == GARAGE
    }
    if leaving not in homes or not _candidates(now, homes):
        return []
    try:
        disks = space_of(GARAGE, StoreAdmin(now.platform, "The size of the objects is unknown", "").tool("space"))
    except InfraError:
        disks = []
    if not disks:
        brief = "the size of the objects is unknown; Garage's new instance gets them only if they fit on its disk"
        return [PreflightFinding("", "warn", brief)]
    return list(room_findings(now, max(disk.used for disk in disks), without=homes))


def room_findings(now: Situation, size: int, *, without: Collection[str]) -> Iterator[PreflightFinding]:
    """Refuses each possible node that has no room for so many bytes. `without` are nodes that get no new instance."""
    if not now.cluster.storage.is_ours or not (nodes := _candidates(now, without)):
        return
    disk = _disk_of(now.cluster.storage.path)
    seen = now.platform.look(dict.fromkeys(nodes, frozenset({disk})))
    for node in nodes:
        answer = seen.of(node).value(disk)
        if (space := parse_space(answer.stdout if answer else "").get("disk")) is None:
            brief = "it may get an instance of Garage, and its free space cannot be read"
            yield PreflightFinding(node, "refuse", brief, "", f"mlops-infra doctor; or: kubectl cordon {node}")
        elif size > (room := max(space.room_in(now.cluster), 0)):
            yield PreflightFinding(
                node,
                "refuse",
                f"it may get an instance of Garage, with {size / 2**30:.1f} GiB of objects, "
                f"and has room for only {room / 2**30:.1f} GiB",
                "Garage leaves the reserve of each disk free.",
                "free some space there, or choose other nodes with `ml.object_store_nodes` and run `mlops-infra up`",
            )


def _candidates(now: Situation, without: Collection[str]) -> list[str]:
    hosts = (host for host in now.places(()) if host.name not in without)
    return [host.name for host in hosts if is_chosen(now.cluster, host, now.nodes)]


def _disk_of(path: str) -> Command:
    """The probe for the disk of a folder that may not exist yet. It answers as the tool's command `space` does."""
    find = f'folder={quote(path)}; while [ ! -d "$folder" ]; do folder=$(dirname "$folder"); done\n'
    return Command("ml-disk", find + """df -Pk "$folder" | awk 'NR == 2 { print "disk", 0, $4, $2 }'\n""")
