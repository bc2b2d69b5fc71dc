"""The keeper: a small pod that looks after the ML services between two runs. Its program is in templates/ml/keeper."""

from __future__ import annotations

import json

from mlops_infra.core import ApiObject
from mlops_infra.phases.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.phases.addons.objects import (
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
)
from mlops_infra.phases.addons.shared import on_masters
from mlops_infra.render import plain_templates

__all__ = ["KEEPER", "keeper_objects"]

KEEPER = ApiObject("apps/v1", "Deployment", "keeper", NAMESPACE)
_RULES = (
    rule("core", "pods", "list"),
)  # fmt: skip


def keeper_objects(stores: Stores) -> tuple[Manifest, ...]:
    name = KEEPER.name
    files = {f"{module}.py": text for module, text in plain_templates("ml/keeper", ".py").items()}
    files["settings.json"] = json.dumps(_settings(stores), indent=1)
    program = container(
        name, stores.image("python"), ("/etc/keeper/main.py",), ports={}, cpu="10m", memory="32Mi",
        mounts={"/etc/keeper": "program"}, command=["python3"],
    )  # fmt: skip
    pod = {
        "serviceAccountName": name,
        "enableServiceLinks": False,
        "securityContext": pod_security(NOBODY),
        "containers": [program],
        "volumes": [{"name": "program", "configMap": {"name": name}}],
    }
    made = deployment(name, NAMESPACE, pod, notes={"mlops-infra/config": stores.derived("config", files)[:16]})
    on_masters(stores.cluster, made)
    made["spec"]["replicas"] = 1
    return (
        account(name, NAMESPACE),
        cluster_role(name, _RULES) | {"kind": "Role", "metadata": metadata(name, NAMESPACE)},
        role_binding(name, "Role", name, NAMESPACE, name),
        config_map(name, NAMESPACE, files),
        made,
    )


def _settings(stores: Stores) -> Manifest:
    watchers: dict[str, bool] = {}
    return {"watchers": [name for name, is_on in watchers.items() if is_on], "replicas": stores.cluster.ml_replicas}
