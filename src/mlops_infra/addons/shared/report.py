"""What a node's service reports about the shared storage, and what that means for the user."""

from __future__ import annotations

from shlex import quote

from mlops_infra.core import Command, Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import digest
from mlops_infra.phases.addon.team_volumes import MEMBER, Fault

__all__ = ["LINKS", "RUN", "STATUS", "UNIT", "fault_of", "faults", "stamp"]

UNIT = "mlops-infra-shared.service"
RUN = "/run/mlops-shared"
"""An export is mounted below it, so it must stay outside of all that `reset` deletes or searches."""
LINKS = f"{RUN}/teams"
STATUS = Command("shared", f"find {RUN}/status -mmin -2 -exec cat {{}} +")
"""`STAMP STATE`, then the messages of programs. It is a local file, so a NAS that hangs does not delay the answer."""


def stamp(cluster: Cluster) -> str:
    """Tells a report about these settings from one about earlier ones."""
    source = cluster.ml.shared.source if cluster.ml.shared else ""
    return digest(source, *cluster.user_namespaces, *(host.name for host in cluster.pod_nodes))


def faults(cluster: Cluster, node: str) -> dict[str, Fault]:
    """By the states that watch.sh reports."""
    if (shared := cluster.ml.shared) is None:
        return {}
    source, there = shared.source, f"mlops-infra hosts exec --limit {node} --"
    server, _, folder = source.rpartition(":")
    owner, nas = f"{MEMBER}:{MEMBER}", f"as root on {server or 'the file server, with its own path'}"
    if shared.nfs:
        cause = "the NAS is off, its name is unknown, or it does not export this folder to the node"
        mount = f"{nas}: systemctl start nfs-server; exportfs -v"
    else:
        cause = "the path is missing, or is a plain folder on a disk of the node"
        mount = f"{there} mount {quote(folder)}"
    found = {
        "stopped": Fault(
            f"{node} has not checked {source}",
            f"{UNIT} does not run, or has earlier settings",
            "mlops-infra up --only shared",
        ),
        "unmounted": Fault(f"{source} is not mounted on {node}", cause, mount),
        "silent": Fault(
            f"{source} does not respond on {node}",
            "the NAS is off, overloaded or cut off; the node recovers by itself when it is back",
            f"{there} journalctl -k -n 20",
        ),
        "denied": Fault(
            f"{node} cannot write to {source}",
            f"it is full or read-only, or it refuses both root (root_squash) and the user {MEMBER}",
            f"{nas}: chown {owner} {quote(folder)} && chmod 755 {quote(folder)}",
        ),
        "apart": Fault(
            f"{source} on {node} is not the storage that most nodes write to",
            "the nodes have mounted different storage, or too many of them are down or lack the mount",
            "mlops-infra hosts exec -- "
            + (f"getent hosts {quote(server.strip('[]'))}" if shared.nfs else f"findmnt -T {quote(folder)}"),
        ),
    }
    for team in cluster.user_namespaces:
        own = quote(f"{folder.rstrip('/')}/{team}")
        found[f"missing {team}"] = Fault(
            f"{source} has no folder {team} on {node}",
            "it was moved or deleted, or the NAS has come back without its data",
            "bring it back, or create an empty one: mlops-infra up --only shared",
        )
        found[f"locked {team}"] = Fault(
            f"pods on {node} cannot write to the folder {team} of {source}",
            f"its owner or mode refuses the user {MEMBER}",
            f"{nas}: chown {owner} {own} && chmod 2770 {own}",
        )
    return found


def fault_of(cluster: Cluster, node: str, facts: Facts) -> Fault | None:
    """None only if the node has lately reported that all works with these settings."""
    line, _, said = (answer.stdout if (answer := facts.value(STATUS)) else "").partition("\n")
    if line == f"{stamp(cluster)} ok":
        return None
    known = faults(cluster, node)
    return known.get(line.removeprefix(f"{stamp(cluster)} "), known["stopped"])._replace(evidence=said.strip())
