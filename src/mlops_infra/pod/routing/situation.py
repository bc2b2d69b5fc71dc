"""The endpoints of a namespace at one moment, as the router's watches have them."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import ENDPOINT, WATCHES
from mlops_infra.pod.contract.jobs import conditions, is_leaving
from mlops_infra.pod.contract.sleep import needs_router, waking_of
from mlops_infra.pod.serving.switching import NGINX, SCALE, VERSION

OF_DEPLOYMENT = "app.kubernetes.io/name"
"""The label of a replica with the name of its Deployment."""


@dataclass(frozen=True)
class Situation:
    """The objects are by their names. `pods` are all that have not ended."""

    deployments: Mapping[str, Json]
    services: Mapping[str, Json]
    ingresses: Mapping[str, Json]
    pods: Sequence[Json]
    keys: Mapping[str, Mapping[str, bytes]]
    """By endpoint, the entries of its Secret."""
    released: frozenset[str]
    """The endpoints with a release in progress."""

    @cached_property
    def routed(self) -> dict[str, Json]:
        """The Deployments of the endpoints that concern the router, by endpoint. A rollback may have ended that."""
        return {
            deployment["metadata"]["labels"][ENDPOINT]: deployment
            for name, deployment in self.deployments.items()
            if name.startswith("serve-")
            and (needs_router(deployment["spec"]["template"]) or self.leads_to_router(name) or waking_of(deployment))
        }

    def leads_to_router(self, service: str) -> bool:
        return service in self.services and WATCHES in self.services[service]["spec"]["selector"]

    def pods_of(self, deployment: Json) -> list[Json]:
        """Returns those that are not ending."""
        name = deployment["metadata"]["name"]
        own = (pod for pod in self.pods if pod["metadata"].get("labels", {}).get(OF_DEPLOYMENT) == name)
        return [pod for pod in own if not self.is_ending(pod)]

    def is_ending(self, pod: Json) -> bool:
        """Whether a pod ends, or is about to because its endpoint has just gone to sleep."""
        deployment = self.deployments.get(pod["metadata"].get("labels", {}).get(OF_DEPLOYMENT, ""))
        return is_leaving(pod) or (deployment is not None and not deployment["spec"]["replicas"])

    def ready_pods(self, deployment: Json) -> list[Json]:
        """Returns those that may get callers. A version that replaces another must not before its replay."""
        service = self.services.get(deployment["metadata"]["name"])
        if service is None:
            return []
        only = service["spec"]["selector"].get(VERSION)
        ready = (pod for pod in self.pods_of(deployment) if "Ready" in conditions(pod))
        return [pod for pod in ready if only in (None, pod["metadata"]["labels"][VERSION])]

    def canary_of(self, endpoint: str) -> tuple[list[Json], int]:
        """Returns the ready pods of a canary that gets callers, and its percentage."""
        for name, ingress in self.ingresses.items():
            weight = ingress["metadata"].get("annotations", {}).get(f"{NGINX}canary-weight")
            if weight and ingress["metadata"]["labels"][ENDPOINT] == endpoint and name in self.deployments:
                return self.ready_pods(self.deployments[name]), int(weight)
        return [], 0


def fewest_replicas(deployment: Json) -> int:
    return int(json.loads(deployment["spec"]["template"]["metadata"]["annotations"][SCALE])["minReplicas"])


def gpus_of(pod: Json) -> dict[str, int]:
    """Returns what a pod or a pod template asks for, by resource."""
    gpus: dict[str, int] = {}
    for container in pod["spec"]["containers"]:
        for name, amount in container.get("resources", {}).get("limits", {}).items():
            if name.startswith("nvidia.com/"):
                gpus[name] = gpus.get(name, 0) + int(amount)
    return gpus
