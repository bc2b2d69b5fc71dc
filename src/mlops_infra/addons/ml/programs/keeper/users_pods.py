"""Watches the pods of `mlops` in the users' namespaces, so that no node keeper needs a right to them.

It frees those on lost nodes, and publishes the images that each node has to keep and the weights that teams use.
It also removes the old notes about lost files, whose node may be gone.
"""

import json
import time
from collections.abc import Iterator

from mlops_infra.addons.ml.programs.keeper.objects import path_of
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.lost_pods import free_lost_pods
from mlops_infra.pod.common.notes import remove_note
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.endpoints import ENDPOINT, WATCHES
from mlops_infra.pod.contract.jobs import ID, STARTS, conditions, has_ended
from mlops_infra.pod.contract.names import NEEDED_IMAGES, OF_TEAMS
from mlops_infra.pod.contract.notes import read_notes
from mlops_infra.pod.node_cache.weight_copies import addresses_in, read_users

_LABELS = {ID, STARTS, ENDPOINT, WATCHES}
"""A pod of `mlops` has one of these. Other pods stay on a lost node: it may only be cut off, and a StatefulSet must not
get a second pod of the same name."""
_PAUSE_OF_A_SINGLE_NODE = 30
_NOTED_SECONDS = 7 * 86400
"""How long `mlops` is told of a loss."""


def free_pods_of_lost_nodes(api: Api, settings: Json, _: Json) -> None:
    """Raises RequestError, after it has tried all namespaces."""
    nodes = api.items("/api/v1/nodes")
    lost = [node["metadata"]["name"] for node in nodes if "Ready" not in conditions(node)]
    failures = []
    for namespace in settings["namespaces"]:
        inside = Api(namespace)
        try:
            for node in lost:
                for name in free_lost_pods(inside, _pods_of_mlops(inside, f"spec.nodeName={node}")):
                    print(f"{namespace}: removed the pod {name}, because {node} is lost", flush=True)
        except RequestError as error:
            failures.append(error)
    if failures:
        raise failures[0]
    if len(nodes) == 1:
        time.sleep(_PAUSE_OF_A_SINGLE_NODE)


def publish_needed_images(api: Api, settings: Json, _: Json) -> None:
    """Raises RequestError. The last list then stays."""
    by_node: dict[str, set[str]] = {}
    for namespace in settings["namespaces"]:
        for pod in _pods_of_mlops(Api(namespace), "status.phase!=Succeeded,status.phase!=Failed"):
            if not has_ended(pod):
                containers = (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])
                by_node.setdefault(pod["spec"].get("nodeName", ""), set()).update(one["image"] for one in containers)
    text = json.dumps({node: sorted(images) for node, images in by_node.items()}, sort_keys=True)
    api.patch(path_of(f"configmaps/{NEEDED_IMAGES}"), {"data": {"json": text}})


def publish_weights_of_teams(api: Api, settings: Json, _: Json) -> None:
    """Notes the copies of weights in common buckets that teams use, so that no release deletes them."""
    began = time.time()
    apis = [Api(team) for team in settings["teams"]]

    def items(kind: str, label: str) -> list[Json]:
        return [item for inside in apis for item in inside("GET", kind, labelSelector=label)["items"]]

    addresses = addresses_in(" ".join(user.text for user in read_users(items)))
    common = [address for address in addresses if address.split("/")[2] not in settings["teams"]]
    api.patch(path_of(f"configmaps/{OF_TEAMS}"), {"data": {"time": str(began), "addresses": " ".join(common)}})


def remove_old_notes_of_losses(_api: Api, settings: Json, _: Json) -> None:
    """Raises RequestError."""
    for namespace in settings["namespaces"]:
        inside = Api(namespace)
        for note in read_notes(inside):
            if note.is_lost and time.time() > note.time + _NOTED_SECONDS:
                remove_note(inside, note.origin.pod)


def _pods_of_mlops(api: Api, fields: str) -> Iterator[Json]:
    for pod in api("GET", "pods", fieldSelector=fields)["items"]:
        if _LABELS.intersection(pod["metadata"].get("labels", ())):
            yield pod
