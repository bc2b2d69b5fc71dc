"""What endpoints, schedules and unfinished runs need from the store, as the administrator's commands read it."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.model.cluster import Cluster
from mlops_infra.pod.contract.store_needs import Need, Query, UnreadableNeedsError, read_needs

__all__ = ["all_needs", "remedy_for", "unmet_needs"]


def all_needs(admin: StoreAdmin) -> list[Need]:
    """Raises InfraError."""
    try:
        return read_needs(lambda query: admin.items(*_kubectl_arguments(query)))
    except UnreadableNeedsError as error:
        raise admin.error(str(error)) from None


def unmet_needs(cluster: Cluster, needs: Iterable[Need], present: Collection[str]) -> tuple[Need, ...]:
    """Returns the schedules and the runs that lack a file if MLflow's bucket has only these paths."""
    unmet = {need.title: need for need in needs if any(path not in present for path in need.paths(cluster.team_names))}
    return tuple(unmet.values())


def remedy_for(need: Need) -> str:
    """Says how somebody with a grant for its namespace mends a schedule or a run that lacks a file."""
    if need.kind == "schedule":
        return f"set it up again from its project: mlops run --every CRON --name {need.name} -- COMMAND"
    return f"start it again from its project, after: mlops stop {need.name}"


def _kubectl_arguments(query: Query) -> tuple[str, ...]:
    return query.kind, "--all-namespaces", f"--selector={query.labels}", f"--field-selector={query.fields}"
