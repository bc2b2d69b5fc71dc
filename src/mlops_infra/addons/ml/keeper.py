"""The keeper: a small pod that looks after the ML services between two runs. Its program is in templates/keeper."""

from __future__ import annotations

import json

from mlops_infra.addons.ml.garage import peers_digest
from mlops_infra.addons.ml.shared import ADMIN, NAMESPACE, Stores, instances_of
from mlops_infra.core import ApiObject
from mlops_infra.kube.objects import quantity
from mlops_infra.model.sections.ml import OWN_BUCKETS, SEAWEEDFS
from mlops_infra.phases.addon.objects import (
    NOBODY,
    Manifest,
    account,
    cluster_role,
    config_map,
    container,
    deployment,
    metadata,
    pod_security,
    role_binding,
    rule,
    secret,
)
from mlops_infra.phases.addon.shared import on_masters
from mlops_infra.render import plain_templates

__all__ = ["KEEPER", "keeper_objects"]

KEEPER = ApiObject("apps/v1", "Deployment", "keeper", NAMESPACE)
_PORT = 9100
_RULES = (
    rule("core", "pods", "list patch delete"),
    rule("core", "secrets", "get list create patch delete"),
    rule("core", "pods/status", "patch"),
    rule("postgresql.cnpg.io", "clusters", "get"),
    rule("batch", "jobs", "list delete"),
    rule("core", "persistentvolumeclaims", "get delete") | {"resourceNames": [f"postgres-{n}" for n in (1, 2, 3)]},
)  # fmt: skip
_LEASES = "kube-node-lease"


def keeper_objects(stores: Stores) -> tuple[Manifest, ...]:
    name = KEEPER.name
    files = {f"{module}.py": text for module, text in plain_templates("ml/keeper", ".py").items()}
    files["settings.json"] = json.dumps(_settings(stores), indent=1)
    program = container(
        name, stores.image("python"), ("/etc/keeper/main.py",), ports={"metrics": _PORT}, cpu="10m", memory="48Mi",
        mounts={"/etc/keeper": "program"}, command=["python3"], envFrom=[{"secretRef": {"name": name}}],
    )  # fmt: skip
    pod = {
        "serviceAccountName": name,
        "enableServiceLinks": False,
        "securityContext": pod_security(NOBODY),
        "containers": [program],
        "volumes": [{"name": "program", "configMap": {"name": name}}],
    }
    secrets = _secrets(stores)
    notes = {"mlops-infra/config": stores.derived("config", files, secrets)[:16], "prometheus.io/scrape": "true"}
    made = deployment(name, NAMESPACE, pod, notes=notes)
    on_masters(stores.cluster, made)
    made["spec"]["replicas"] = 1
    return (
        account(name, NAMESPACE),
        cluster_role(name, _RULES) | {"kind": "Role", "metadata": metadata(name, NAMESPACE)},
        role_binding(name, "Role", name, NAMESPACE, name),
        *_read_leases(name),
        config_map(name, NAMESPACE, files),
        secret(name, NAMESPACE, secrets),
        made,
    )


def _read_leases(who: str) -> tuple[Manifest, ...]:
    """The right to see the kubelets' heartbeats."""
    name = f"{NAMESPACE}-{who}"
    role = cluster_role(name, (rule("coordination.k8s.io", "leases", "list"),)) | {"kind": "Role"}
    binding = role_binding(name, "Role", name, NAMESPACE, who)
    return tuple(one | {"metadata": metadata(name, _LEASES)} for one in (role, binding))


def _settings(stores: Stores) -> Manifest:
    cluster, ml = stores.cluster, stores.cluster.ml
    garage = {name: instances_of(cluster, name) for name in cluster.ml_stores if name != SEAWEEDFS}
    is_replicated = cluster.ml_replicas > 1
    watchers = {"garage": bool(garage), "nodes": is_replicated, "postgres": is_replicated and ml.has_database}
    logins = {"registry": ml.registry, "s3": bool(garage), "mlflow": ml.tracking}
    return {
        "watchers": [name for name, is_on in watchers.items() if is_on],
        "logins": [name for name, is_on in logins.items() if is_on],
        "port": _PORT,
        "replicas": cluster.ml_replicas,
        "store": cluster.ml_store,
        "garage": garage,
        "peers": peers_digest(stores),
        "limit": int(quantity(ml.volume)),
        "own_buckets": list(OWN_BUCKETS),
        "buckets": list(ml.buckets),
    }


def _secrets(stores: Stores) -> dict[str, str]:
    keys = [
        {"name": bucket or "platform", "id": id_, "secret": key, "buckets": [bucket] if bucket else None}
        for bucket in ("", *OWN_BUCKETS)
        for id_, key in (stores.key(bucket),)
    ]
    tracking = {"MLFLOW_PASSWORD": stores.context.secrets[ADMIN].reveal()} if stores.cluster.ml.tracking else {}
    return {"GARAGE_ADMIN_TOKEN": stores.garage_token, "S3_KEYS": json.dumps(keys), **tracking}
