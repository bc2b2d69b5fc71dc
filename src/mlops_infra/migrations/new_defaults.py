"""What a plan says about the defaults that a running platform gets now."""

from __future__ import annotations

import json
from collections.abc import Iterator

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.defaults import ARRIVING
from mlops_infra.model.omitted import Values, is_omitted, value_of

__all__ = ["arriving_defaults"]


def arriving_defaults(cluster: Cluster, document: Values, running: Values, *, confines_pods: bool) -> Iterator[str]:
    """Yields a line for each of them, with the key that declines it.

    `confines_pods`: whether the cluster has the policy of `access.confine_pods`. Releases 0.4 and 0.5 gave that to new
    platforms only, so their files do not tell.
    """
    if not running:
        return
    if confines_pods:
        running = {**running, "access.confine_pods": True}
    for one in ARRIVING:
        value = value_of(cluster, one.key)
        had_it = running.get(one.key, one.declined_by) != one.declined_by
        is_default = value is None or is_omitted(document, one.key)
        if is_default and value != one.declined_by and not had_it and one.applies(cluster):
            yield f"new default: {one.change} (to decline it, set `{one.key}: {json.dumps(one.declined_by)}`)"
