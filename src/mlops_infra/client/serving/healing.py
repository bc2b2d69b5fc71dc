"""The parts of a replica's pod with which Kubernetes restarts a program that hangs, and replaces a lost replica."""

from __future__ import annotations

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.names import METRICS_PORT

_GRACE = 15
"""The seconds for preStop and SIGTERM before a restart. With the pod's own they would wait for requests that hang."""
_ON_A_LOST_NODE = 10
"""The seconds for which a replica stays on a lost node. Kubernetes takes up to a minute to notice the loss."""


def program_probes(start_seconds: int) -> Json:
    """Returns the probes of the program's container, which the gateway's helper answers."""
    return {
        "startupProbe": _probe("/started", period=1, failures=start_seconds),
        # Neither a restart of the helper nor a node that stalls for a minute may cost a model its loaded weights.
        "livenessProbe": _probe("/alive", period=5, failures=6),
    }


def _probe(path: str, *, period: int, failures: int) -> Json:
    return {
        "httpGet": {"path": path, "port": METRICS_PORT},
        "periodSeconds": period,
        "timeoutSeconds": 15,
        "failureThreshold": min(failures, 2**31 - 1),
        "terminationGracePeriodSeconds": _GRACE,
    }


def leave_lost_nodes_early(pod_spec: Json) -> None:
    for toleration in pod_spec["tolerations"]:
        if toleration["key"] == "node.kubernetes.io/unreachable":
            toleration["tolerationSeconds"] = _ON_A_LOST_NODE
