"""The read-only folders that a team may use with `--data`, and the nodes on which they work."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from mlops_infra.client.base.session import Session
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.kube.node import Node
from mlops_infra.pod.contract.folders import (
    ASK_FOR_DOCTOR,
    FAULTS,
    FOLDERS_MAP,
    LABEL_PREFIX,
    WORKS,
    folder_names,
    is_folder,
)
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.jobs.trials import with_values


@dataclass(frozen=True)
class Folder:
    """A folder with the `nodes` on which it works. `faults` says what is wrong on each of its other hosts."""

    name: str
    nodes: list[str]
    faults: dict[str, str]

    @classmethod
    def on_hosts(cls, name: str, hosts: Iterable[str], nodes: Sequence[Node]) -> Folder:
        reported = {node.name: node.labels.get(LABEL_PREFIX + name) for node in nodes}
        states = {host: reported.get(host) or "unchecked" for host in hosts}
        faults = {host: FAULTS.get(state, "does not work") for host, state in states.items() if state != WORKS}
        return cls(name, [host for host in states if host not in faults], faults)

    @property
    def fault_text(self) -> str:
        return ", ".join(f"{fault} on {host}" for host, fault in self.faults.items())

    @property
    def text(self) -> str:
        facts = [f"is on {', '.join(self.nodes)}"] if self.nodes else []
        if self.faults:
            facts.append(self.fault_text)
        return f"the folder {self.name} {' and '.join(facts) or 'is on no node'}"


def list_folders(session: Session) -> list[Folder]:
    found = session.api("GET", f"configmaps/{FOLDERS_MAP}")
    if found is None:
        return []
    nodes = list(map(Node, session.items("nodes", namespace="")))
    return [Folder.on_hosts(name, hosts, nodes) for name, hosts in json.loads(found["data"]["json"]).items()]


def nodes_with(names: Sequence[str], nodes: Sequence[Node]) -> list[Node]:
    """Returns the nodes on which all of these folders work."""
    return [node for node in nodes if all(node.labels.get(LABEL_PREFIX + name) == WORKS for name in names)]


def whereabouts(name: str, nodes: Sequence[Node]) -> str:
    """Returns what the nodes report about a folder."""
    return Folder.on_hosts(name, [node.name for node in nodes if LABEL_PREFIX + name in node.labels], nodes).text


def refuse_unusable_folders(session: Session, recipe: Recipe) -> None:
    """Raises InfraError unless a node has all folders of a run, or of each run of a sweep."""
    if not folder_names(recipe.data):
        return
    known = {folder.name: folder for folder in list_folders(session)}
    runs = [with_values(recipe, values) for values in recipe.sweep.values] if recipe.sweep else [recipe]
    for run in runs:
        for address in filter(is_folder, run.data.values()):
            _check_address(address, list(known), session.namespace)
        needed = [known[name] for name in folder_names(run.data)]
        if needed and not _have_common_node(needed):
            remedy = "Ask your administrator to put these folders on one host, or on a NAS."
            if any(folder.faults or not folder.nodes for folder in needed):
                remedy = ASK_FOR_DOCTOR
            raise InfraError(f"No node has the data: {'; '.join(folder.text for folder in needed)}", remedy=remedy)


def with_folder_faults(reason: str, names: Sequence[str], folders: Sequence[Folder]) -> str:
    """Returns why a pod waits that needs the folders with these names. `reason` is that of Kubernetes or the queue."""
    needed = [folder for folder in folders if folder.name in names]
    if gone := sorted(set(names) - {folder.name for folder in needed}):
        return f"the folder {gone[0]} was removed, or your team may not read it any more"
    if _have_common_node(needed):
        return "; ".join([reason, *(folder.text for folder in needed if folder.faults)])
    return f"{'; '.join(folder.text for folder in needed)}. {ASK_FOR_DOCTOR}"


def _have_common_node(folders: Sequence[Folder]) -> bool:
    return any(all(node in folder.nodes for folder in folders) for node in folders[0].nodes)


def _check_address(address: str, known: Sequence[str], namespace: str) -> None:
    name, *parts = address.split("/")
    if name not in known:
        details = f"Its folders are: {', '.join(known)}" if known else "It has no folders."
        remedy = f"Ask your administrator to add it to `ml.folders` for {namespace}. For a bucket write s3://{address}."
        raise UsageError(f"{namespace} has no folder {name}", details=details, remedy=remedy)
    if {"", ".."} & set(parts):
        raise UsageError(f"--data {address} does not name a part of {name}", remedy="Write it without `..` and `//`.")
