"""What a node's service reports about its folders, and what that means for the administrator."""

from __future__ import annotations

from shlex import quote

from mlops_infra.core import Command, Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import Folder
from mlops_infra.phases.addon.objects import digest
from mlops_infra.phases.addon.team_volumes import MEMBER, Fault
from mlops_infra.pod.contract.folders import FAULTS, WORKS

__all__ = ["RECORDS", "RUN", "STATUS", "UNIT", "faults", "faults_on", "folders_on", "source_id", "stamp", "teams_of"]

UNIT = "mlops-infra-folders.service"
RUN = "/run/mlops-folders"
"""The folders are mounted below it, so it must stay outside of all that `reset` deletes or searches."""
RECORDS = "/var/lib/mlops-infra/folder-mounts"
"""It has a list of the mount points that each folder has had, so that a missing one is noticed after a reboot too."""
STATUS = Command("folders", f"find {RUN}/status -mmin -2 -exec cat {{}} +")
"""A line `STAMP NAME STATE EVIDENCE` for each folder. It is a local file, so a NAS that hangs does not delay it."""


def folders_on(cluster: Cluster, node: str) -> list[Folder]:
    everywhere = [host.name for host in cluster.pod_nodes]
    return [folder for folder in cluster.ml.folders if node in everywhere and node in (folder.hosts or everywhere)]


def teams_of(cluster: Cluster, folder: Folder) -> tuple[str, ...]:
    return folder.teams or cluster.user_namespaces


def source_id(folder: Folder) -> str:
    """The name of a folder's mounts and of its record. It changes with the source."""
    return f"{folder.name}.{digest(folder.source)}"


def stamp(cluster: Cluster, node: str) -> str:
    """Tells a report about these settings from one about earlier ones."""
    return digest(*(f"{source_id(own)} {own.group} {teams_of(cluster, own)}" for own in folders_on(cluster, node)))


def faults(folder: Folder, node: str) -> dict[str, Fault]:
    """By the states that programs/watch.py reports."""
    there = f"mlops-infra hosts exec --limit {node} --"
    correct = "correct the folder in cluster.yaml, then: mlops-infra up --only folders"
    reader = f"the user {MEMBER} with the group {folder.group or MEMBER}"
    explained = {
        "unchecked": (f"{UNIT} does not run, or has earlier settings", "mlops-infra up --only folders"),
        "missing": (
            "the path is wrong, is not a folder, or is on a disk that is not mounted",
            f"mount it, or {correct}",
        ),
        "unmounted": (
            "a file system that /etc/fstab names for it, or that it has had before, is not mounted",
            f"{there} mount -a   If that mount is permanently gone: {there} rm {RECORDS}/{source_id(folder)}",
        ),
        "empty": ("its disk may not be mounted, or the data is on other hosts", f"mount or fill it, or {correct}"),
        "unreadable": (
            f"its owner or mode refuses {reader}",
            "set its `group` in cluster.yaml to one that may read it, then: mlops-infra up --only folders",
        ),
        "silent": ("its disk or NAS is off, overloaded or cut off", f"{there} journalctl -k -n 20"),
        "overlaps": ("a link or a bind mount puts one of them inside the other", correct),
        "unbound": ("the program `mount` has failed", f"{there} journalctl -k -n 20"),
        "unlabelled": ("the node cannot set its label in the Kubernetes API", "mlops-infra doctor"),
    }
    if folder.nfs:
        explained["unmounted"] = (
            "the NAS is off, its name is unknown, or it does not export this folder to the node",
            f"{there} showmount -e {quote(folder.nfs.rpartition(':')[0].strip('[]'))}",
        )
    words = FAULTS | {"unlabelled": "is not offered to pods"}
    return {
        state: Fault(f"the folder {folder.name} ({folder.source}) {words[state]} on {node}", cause, remedy)
        for state, (cause, remedy) in explained.items()
    }


def faults_on(cluster: Cluster, node: str, facts: Facts) -> list[Fault]:
    """Empty only if the node has lately reported that all of its folders work with these settings."""
    answer = facts.value(STATUS)
    lines = answer.stdout.splitlines() if answer else []
    found = []
    for folder in folders_on(cluster, node):
        start = f"{stamp(cluster, node)} {folder.name} "
        report = next((line.removeprefix(start) for line in lines if line.startswith(start)), "")
        state, _, evidence = report.partition(" ")
        if state != WORKS:
            known = faults(folder, node)
            found.append(known.get(state, known["unchecked"])._replace(evidence=evidence.strip()))
    return found
