"""How runs stay away from a node whose disk has no room for them. Other pods can still start there."""

from __future__ import annotations

from mlops_infra.common.json_types import Json

SHORT_DISK = "mlops-infra/short-disk"
"""The label that the node keeper gives to such a node."""
HAS_ROOM = {"key": SHORT_DISK, "operator": "DoesNotExist"}
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def avoiding_short_disks(affinity: Json) -> Json:
    """Returns a pod's affinity with this rule in each of its alternatives."""
    of_nodes = affinity.get("nodeAffinity", {})
    terms = of_nodes.get(_REQUIRED, {}).get("nodeSelectorTerms", [{}])
    terms = [term | {"matchExpressions": [*term.get("matchExpressions", ()), dict(HAS_ROOM)]} for term in terms]
    return affinity | {"nodeAffinity": of_nodes | {_REQUIRED: {"nodeSelectorTerms": terms}}}
