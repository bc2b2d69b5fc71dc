"""The guard that lets no new platform get ML stores before somebody has decided where their backups go."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from pydantic import ValidationError

from mlops_infra.app.scope import Request
from mlops_infra.app.site.record import Record
from mlops_infra.core import Absent, Facts
from mlops_infra.errors import ConfigError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import read_as_released
from mlops_infra.model.loading.tree import parse_tree
from mlops_infra.phases.addon.capabilities import KeepsData
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["backup_decision_findings"]


def backup_decision_findings(
    cluster: Cluster, request: Request, record: Record, api: Facts
) -> Iterator[PreflightFinding]:
    """Refuses to install a new platform with ML stores, or a part of it, while cluster.yaml lacks that decision."""
    if not cluster.ml.has_own_stores or cluster.backup.copies or cluster.backup.nowhere:
        return
    # The bare hosts of a restore look like those of a new platform.
    if request.restores or request.follows or not _is_first_install(cluster, record, api):
        return
    yield PreflightFinding(
        "",
        "refuse",
        "cluster.yaml does not say where the backups of this new platform go",
        f"Without a destination, {cluster.unsaved_ml_data} are lost with their disk.",
        "add a destination to `backup.copies` (mlops-infra docs backup), or for a trial set `backup.nowhere: true`",
    )


def _is_first_install(cluster: Cluster, record: Record, api: Facts) -> bool:
    """Whether the first `up` has not begun, or has ended before the stores. In doubt it has finished, because this
    guard must never block a repair."""
    if record.silent or record.unread or cluster.is_adopted:
        return False
    if not record.members and not record.config:
        return True
    stores = (probe for addon in having(KeepsData, cluster) for probe in addon.store_probes())
    if not all(isinstance(api.answer(probe), Absent) for probe in stores):
        return False
    # The masters record the file before the stores exist. A platform that has run without them only gains them now.
    return not record.config or (len(record.history) == 1 and _has_ml_stores(record.config))


def _has_ml_stores(config: str) -> bool:
    try:
        cluster, _ = read_as_released(parse_tree(config, Path("cluster.yaml")))
    except ConfigError, ValidationError:
        return False
    return cluster.ml.has_own_stores
