"""Replaces the replica of an endpoint by a rolling update, which starts the new one before it ends the old one.

Raising the number of replicas instead would not last, because the autoscaler sets it back.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from mlops_infra.common.json_types import Json
from mlops_infra.core import Absent, ApiObject, Facts, Operation, OperationStatus
from mlops_infra.kube.objects import Object
from mlops_infra.operations.scripted import done, operation, pending, unknown
from mlops_infra.pod.contract.endpoints import ROLLING

__all__ = ["ReplicaMove"]

_MOVED = "mlops-infra/moved"
"""The annotation of a pod template with the name of the last replica that a drain has replaced."""
_PATH = f"/spec/template/metadata/annotations/{_MOVED.replace('/', '~1')}"


@dataclass(frozen=True, slots=True)
class ReplicaMove:
    """The operations for one replica. They run on a master, and `server` is the URL of its API server."""

    deployment: Object
    replica: Object
    server: str

    def start(self) -> Operation:
        labels = Object(self.deployment.spec["template"]).labels
        steps: list[Json] = [
            # They have the version. One that has come meanwhile keeps its strategy.
            {"op": "test", "path": "/spec/template/metadata/labels", "value": dict(labels)},
            # An interrupted --replace leaves a strategy that ends the old replica first.
            {"op": "add", "path": "/spec/strategy", "value": ROLLING},
            {"op": "add", "path": _PATH, "value": self.replica.name},
        ]
        return self._patch("start", steps, sets_mark=True)

    def undo(self) -> Operation:
        """Brings back the old replica's pod template, unless a release has replaced the template meanwhile."""
        steps: list[Json] = [{"op": "test", "path": _PATH, "value": self.replica.name}]
        if earlier := self.replica.annotations.get(_MOVED):
            steps.append({"op": "add", "path": _PATH, "value": earlier})
        else:
            steps.append({"op": "remove", "path": _PATH})
        return self._patch("withdraw", steps, sets_mark=False)

    def _patch(self, verb: str, steps: list[Json], *, sets_mark: bool) -> Operation:
        deployment = self.deployment
        probe = ApiObject("apps/v1", "Deployment", deployment.name, deployment.namespace)

        def status(facts: Facts) -> OperationStatus:
            found = facts.value(probe)
            if found is None:
                return done() if isinstance(facts.answer(probe), Absent) else unknown("the API did not respond")
            has_mark = Object(found["spec"]["template"]).annotations.get(_MOVED) == self.replica.name
            if has_mark == sets_mark:
                return done()
            return pending("it has only one" if sets_mark else "the old one stays")

        return operation(
            f"{verb}-replica",
            f"{verb} a new replica of {deployment.full_name}",
            frozenset({probe}),
            status,
            "operations/patch-deployment",
            deadline=120,
            server=self.server,
            space=deployment.namespace,
            deployment=deployment.name,
            patch=json.dumps(steps),
        )
