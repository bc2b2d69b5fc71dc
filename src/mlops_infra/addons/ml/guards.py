"""The changes of the ML services that `up` refuses."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from mlops_infra.addons.ml.dump import DUMP_PODS
from mlops_infra.addons.ml.garage_nodes import stranded_instances
from mlops_infra.addons.ml.salts import SALTS, Salts, maybe_restored
from mlops_infra.addons.ml.shared import ROOT, STATE
from mlops_infra.addons.ml.stages import own_stores
from mlops_infra.core import Absent, Facts
from mlops_infra.migrations.seaweedfs import seaweedfs_refusals
from mlops_infra.model.checks.ml import outdated_store
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.access import team_record, team_record_probe
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["refusals"]


def refusals(cluster: Cluster, api: Facts, rotate: Collection[str] = ()) -> Iterator[PreflightFinding]:
    """Fewer instances would lose data, and the class of a StatefulSet's volumes cannot be changed."""
    for store in own_stores(cluster):
        spec = (api.value(store) or {}).get("spec") or {}
        if (has := spec.get("instances") or spec.get("replicas") or 0) > cluster.ml_replicas:
            brief, cause = f"{store.name} has {has} instances, and would get one", "the others hold data too"
            yield PreflightFinding("", "refuse", brief, cause, "set `ml.replicas: 3` in cluster.yaml")
        for claim in spec.get("volumeClaimTemplates", ()):
            if (kind := claim["spec"].get("storageClassName")) != cluster.storage.claimed:
                brief = f"the volumes of the object store have the class {kind}"
                yield PreflightFinding("", "refuse", brief, "it cannot be changed", f"set `storage.class: {kind}`")
    if fault := outdated_store(cluster):
        yield PreflightFinding("", "warn", fault, "", "mlops-infra ml migrate")
    yield from seaweedfs_refusals(cluster, ROOT if ROOT in rotate else "")
    yield from _inheritances(cluster, api)
    yield from stranded_instances(cluster, api)
    if ROOT in rotate and (dump := api.value(DUMP_PODS)) and not dump.get("status", {}).get("readyReplicas"):
        cause = "the pod `dump` is not ready, so the services would keep logins that no longer work"
        yield PreflightFinding("", "refuse", f"{ROOT} cannot be rotated now", cause, "mlops-infra ml status")


def _inheritances(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    """Refuses a new team with the name of a deleted one, if a loaded dump or the NAS may have that one's data."""
    noted = (api.value(STATE) or {}).get("data") or {}
    for team in sorted(Salts.parse(noted.get(SALTS, "")).by_team.keys() & set(cluster.team_names)):
        if not isinstance(api.answer(team_record_probe(team)), Absent):
            continue
        accept = f"kubectl -n kube-system create configmap {team_record(team)} --field-manager=mlops-infra"
        if team in maybe_restored(noted):
            yield PreflightFinding(
                "",
                "refuse",
                f"the new team {team} may get the bucket and the workspace of the deleted one with its name",
                "A backup of the ML stores was loaded after that deletion.",
                f"take it out of `teams` again for `mlops-infra ml delete-team-data {team}`; or, to give it that data: "
                f"{accept}",
            )
        if shared := cluster.ml.shared:
            yield PreflightFinding(
                "",
                "refuse",
                f"the new team {team} may get the /shared of the deleted one with its name",
                "`ml delete-team-data` leaves that folder on the NAS.",
                f"rename or delete {shared.source}/{team}, unless the new team is to have it; then: {accept}",
            )
