"""Refuses to change or remove the team of a namespace that has endpoints."""

from __future__ import annotations

import json
from collections.abc import Iterator

from mlops_infra.addons.ml.archives import ENDPOINTS, Served
from mlops_infra.core import ApiList, Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.pod import contract

__all__ = ["PROBES", "refusals"]

_SETTINGS = ApiList("configmaps", api_version="v1", fields=f"metadata.name={contract.SETTINGS_MAP}")
PROBES = frozenset({_SETTINGS, ENDPOINTS})
_CAUSE = "Their archives are in the earlier workspace of MLflow, whose login would be gone: no new replica could start."


def refusals(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    for namespace, change in _changes(cluster, api):
        if (deployments := api.value(ENDPOINTS)) is None:
            brief = f"{namespace} would {change}, and its endpoints cannot be read"
            yield PreflightFinding("", "refuse", brief, "", "mlops-infra doctor")
            continue
        names = [served.name for served in map(Served.of, deployments) if served.namespace == namespace]
        if names:
            brief = f"{namespace} would {change} while it has endpoints: {', '.join(names)}"
            remedy = f"with a grant for {namespace}, stop them first: mlops stop --keep-keys {' '.join(names)}"
            yield PreflightFinding("", "refuse", brief, _CAUSE, remedy)


def _changes(cluster: Cluster, api: Facts) -> Iterator[tuple[str, str]]:
    """Yields the namespaces whose served models would lose their login, each with what happens to it."""
    for settings in api.value(_SETTINGS) or ():
        metadata = settings["metadata"]
        text = (settings.get("data") or {}).get(contract.SETTINGS_FILE)
        if metadata["name"] != contract.SETTINGS_MAP or not text:
            continue
        try:
            was_team = bool(json.loads(text).get("team"))
        except (ValueError, AttributeError):
            continue  # Its members can edit it, and `up` repairs it.
        namespace = metadata["namespace"]
        if namespace not in cluster.user_namespaces:
            yield namespace, "leave cluster.yaml"
        elif was_team != (namespace in cluster.team_names):
            yield namespace, "stop being a team" if was_team else "become a team"
