"""The keeper: a small pod that looks after the ML services between two runs. Its program is in programs/keeper."""

from __future__ import annotations

import json

from mlops_infra.addons.ml.garage import peers_digest
from mlops_infra.addons.ml.image_rules import owners, shared_patterns
from mlops_infra.addons.ml.registry import REGISTRY, registry_address
from mlops_infra.addons.ml.shared import ADMIN, NAMESPACE, Stores, instances_of, public_host
from mlops_infra.addons.ml.tracking import FREEING_KEY
from mlops_infra.core import ApiObject
from mlops_infra.kube.objects import quantity
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import reserve_variables
from mlops_infra.model.sections.ml import OWN_BUCKETS, SEAWEEDFS
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.placement import on_masters
from mlops_infra.pod import shipping

__all__ = ["KEEPER", "has_run_logins", "keeper_objects"]

KEEPER = ApiObject("apps/v1", "Deployment", "keeper", NAMESPACE)
_PORT = 9100
_PROGRAM = "mlops_infra.addons.ml.programs.keeper.main"


def has_run_logins(cluster: Cluster) -> bool:
    """Whether runs get logins of their own. The keeper cannot create the keys of SeaweedFS."""
    return cluster.workbench.enabled and SEAWEEDFS not in cluster.ml_stores


def keeper_objects(stores: Stores) -> tuple[Manifest, ...]:
    programs = shipping.Programs(_PROGRAM)
    files = programs.files | {"main.py": shipping.script(_PROGRAM)}
    files["settings.json"] = json.dumps(_settings(stores), indent=1)
    secrets = _secrets(stores) | reserve_variables(stores.cluster)
    mark = stores.derived("config", files, secrets)[:16]
    *others, workload = manifests(
        "ml/keeper", stores.cluster, files=files, secrets=secrets, mark=mark, port=_PORT,
        command=shipping.command(_PROGRAM), archive=programs.binary_data(),
        programs=shipping.volume(KEEPER.name), programs_folder=shipping.FOLDER,
    )  # fmt: skip
    on_masters(stores.cluster, workload, replicas=1)
    if has_run_logins(stores.cluster):
        others += manifests("ml/run-logins", stores.cluster)
    if stores.cluster.ml.registry:
        others += manifests("ml/kept-images", stores.cluster)
    return *others, workload


def _settings(stores: Stores) -> Manifest:
    cluster, ml = stores.cluster, stores.cluster.ml
    garage = {name: instances_of(cluster, name) for name in cluster.ml_stores if name != SEAWEEDFS}
    is_replicated = cluster.ml_replicas > 1
    watchers = {"garage": bool(garage), "nodes": is_replicated, "postgres": is_replicated and ml.has_database}
    watchers["runs"] = has_run_logins(cluster)
    watchers["images"] = ml.registry
    watchers |= dict.fromkeys(("lost pods", "needed images", "notes"), cluster.workbench.enabled)
    watchers["weights"] = cluster.workbench.enabled and bool(cluster.teams)
    logins = {"registry": ml.registry, "s3": bool(garage), "mlflow": ml.tracking}
    return {
        "watchers": [name for name, is_on in watchers.items() if is_on],
        "logins": [name for name, is_on in logins.items() if is_on],
        "port": _PORT,
        "registry": {
            "host": public_host(cluster, REGISTRY.name),
            "url": f"http://{registry_address(cluster)}",
            "owners": owners(cluster),
            "shared": shared_patterns(cluster),
        },
        "replicas": cluster.ml_replicas,
        "store": cluster.ml_store,
        "garage": garage,
        "peers": peers_digest(stores),
        "limit": int(quantity(ml.volume)),
        "own_buckets": list(OWN_BUCKETS),
        "buckets": list(ml.buckets),
        "writers": ml.bucket_writers,
        "reserve": ml.team_reserve,
        "teams": list(cluster.team_names),
        "namespaces": list(cluster.user_namespaces),
        "quotas": {team.name: int(quantity(team.storage)) for team in cluster.teams if team.storage},
        "counts_artifacts": ml.quotas_count_artifacts,
    }


def _secrets(stores: Stores) -> dict[str, str]:
    keys = [
        {"name": bucket or "platform", "id": id_, "secret": key, "buckets": [bucket] if bucket else None}
        for bucket in ("", *OWN_BUCKETS)
        for id_, key in (stores.key(bucket),)
    ]
    id_, key = stores.key(FREEING_KEY)
    keys.append({"name": FREEING_KEY, "id": id_, "secret": key, "buckets": ["mlflow"]})
    tracking = {"MLFLOW_PASSWORD": stores.context.secrets[ADMIN].reveal()} if stores.cluster.ml.tracking else {}
    return {"GARAGE_ADMIN_TOKEN": stores.garage_token, "S3_KEYS": json.dumps(keys), **tracking}
