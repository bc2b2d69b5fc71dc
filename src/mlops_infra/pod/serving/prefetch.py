"""The pods that bring a new version's files and images to the nodes, before `--replace` stops the old one."""

from __future__ import annotations

from collections.abc import Collection
from copy import deepcopy

from mlops_infra.common.json_types import Json
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.serving.switching import VERSION, version_of

_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def prefetching(name: str, replica: Json, count: int, old_nodes: Collection[str]) -> Json:
    """Returns their Deployment. They reserve nothing, so they fit beside the old replicas, whose room becomes free."""
    labels = {"app.kubernetes.io/name": name, VERSION: version_of(replica)}
    spec = deepcopy(replica["spec"])
    kept = ("name", "image", "env", "securityContext")
    spec["containers"] = [{key: one[key] for key in kept} | {"command": ["sleep", "1d"]} for one in spec["containers"]]
    for container in (*spec["initContainers"], *spec["containers"]):
        container["resources"] = {"requests": {"cpu": "0", "memory": "0"}}
    spec["terminationGracePeriodSeconds"] = 1
    apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}}
    spec["affinity"]["podAntiAffinity"] = {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}
    template = {"metadata": {"labels": labels}, "spec": spec}
    prefer_nodes(template, old_nodes)
    return manifest(
        "Deployment", name, spec={"replicas": count, "selector": {"matchLabels": labels}, "template": template}
    )


def prefer_nodes(template: Json, nodes: Collection[str]) -> None:
    for node in sorted(nodes):
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
        preferences = template["spec"]["affinity"].setdefault("nodeAffinity", {}).setdefault(_PREFERRED, [])
        preferences.append({"weight": 100, "preference": term})


def prefer_only(template: Json, nodes: Collection[str]) -> None:
    """Like `prefer_nodes`, but in place of the nodes that it has preferred so far."""
    affinity = template["spec"]["affinity"].setdefault("nodeAffinity", {})
    affinity[_PREFERRED] = [term for term in affinity.get(_PREFERRED, ()) if "matchFields" not in term["preference"]]
    prefer_nodes(template, nodes)


def has_fetched(pod: Json) -> bool:
    """Whether the kubelet has tried to start each container. That fails in an image without `sleep`."""
    statuses = pod["status"].get("containerStatuses", ())
    return bool(statuses) and all("waiting" not in status["state"] or status["lastState"] for status in statuses)
