"""The logins that a grant has at MLflow, the registry and the object store. A Secret holds them until they expire."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from shlex import quote

from mlops_infra.app.access.listing import Grant
from mlops_infra.app.certificates import ingress_ca
from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.kubeconfig import store
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addons.ml.registry import password_hash
from mlops_infra.phases.addons.ml.shared import NAMESPACE, public_host
from mlops_infra.phases.addons.ml.tool import LOGIN_LABEL, STATE, tool
from mlops_infra.phases.addons.objects import secret

__all__ = ["Logins", "add_logins", "files_of", "remove_logins"]

_LATER = f"""kubectl -n {NAMESPACE} patch configmap {STATE} -p '{{"data": {{"services": ""}}}}' || :"""
"""Makes the `up` that starts the services update their logins."""
_RETRIED = "The masters try again every five minutes. To see what is wrong: mlops-infra doctor --only ml"


@dataclass(frozen=True, slots=True)
class Logins:
    """`path`: the file with the variables. `problem`: why the services do not know them yet."""

    path: Path
    problem: InfraError | None = None


def files_of(cluster: Cluster, kubeconfig: Path) -> tuple[Path, ...]:
    """The files that are written beside this kubeconfig: the variables, and the platform's CA if it has one."""
    endings = (".env", *([] if cluster.ingress.tls else [".ca.crt"])) if cluster.ml.has_stores else ()
    return tuple(kubeconfig.with_name(kubeconfig.name + ending) for ending in endings)


def add_logins(platform: Platform, grant: Grant, kubeconfig: Path) -> Logins:
    """Raises InfraError if they cannot be stored."""
    cluster, user = platform.cluster, f"{grant.name}+{grant.id}"
    password, key, secret_key = secrets.token_hex(24), f"MLOPS{grant.id.upper()}", secrets.token_hex(20)
    words = (grant.id, int(grant.expires.timestamp()), grant.role, user, password, password_hash(password), key)
    stored = secret(f"login-{grant.id}", NAMESPACE, {"login": " ".join(map(str, (*words, secret_key)))})
    stored["metadata"]["labels"] = {LOGIN_LABEL: grant.id}
    failure = InfraError(
        f"{grant.name} has a kubeconfig, but no logins for the ML services",
        remedy=f"mlops-infra access revoke {grant.id} && mlops-infra ml apply, then run this again.",
    )
    at_api(
        platform.context, platform.transport, f"printf %s {quote(json.dumps(stored))} | kubectl create -f -", failure
    )
    path, *authority = files_of(cluster, kubeconfig)
    values, files, trusting = dict[str, str](), {"KUBECONFIG": kubeconfig}, []
    if cluster.ml.tracking:
        values |= {"MLFLOW_TRACKING_URI": f"https://{public_host(cluster, 'mlflow')}"}
        values |= {"MLFLOW_TRACKING_USERNAME": user, "MLFLOW_TRACKING_PASSWORD": password}
        trusting.append("MLFLOW_TRACKING_SERVER_CERT_PATH")
    # The registry has no roles: whoever can pull can also replace images.
    if cluster.ml.registry and grant.role == "operator":
        values |= {"REGISTRY": public_host(cluster, "registry"), "REGISTRY_USER": user, "REGISTRY_PASSWORD": password}
        trusting.append("REGISTRY_CA")
    if cluster.ml.has_object_store and cluster.ml.buckets:
        values |= {"AWS_ENDPOINT_URL": f"https://{public_host(cluster, 's3')}", "AWS_DEFAULT_REGION": "us-east-1"}
        values |= {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret_key}
        trusting.append("AWS_CA_BUNDLE")
    for one in authority:
        store(ingress_ca(platform), one)
        files |= dict.fromkeys(trusting, one)
    lines = [
        f"# {grant.role} for {grant.name} until {grant.expires:%Y-%m-%d %H:%M} UTC. In bash or zsh: . ./{path.name}",
        'mlops_infra_files=$(CDPATH= cd -- "$(dirname -- "${BASH_SOURCE:-$0}")" && pwd)',
        *(f'export {name}="$mlops_infra_files"/{quote(file.name)}' for name, file in files.items()),
        *(f"export {name}={quote(value)}" for name, value in values.items()),
    ]
    store("\n".join(lines) + "\n", path)
    return Logins(path, _update(platform, "", "The logins do not work yet"))


def remove_logins(platform: Platform, grants: Iterable[Grant]) -> InfraError | None:
    """Returns why a service may still accept them."""
    names = " ".join(quote(f"login-{one.id}") for one in grants)
    script = f"kubectl -n {NAMESPACE} delete secret {names} --ignore-not-found || exit\n"
    return _update(platform, script, "The logins of the ML services may still work")


def _update(platform: Platform, before: str, brief: str) -> InfraError | None:
    script = before + (tool(platform.cluster, "logins") if platform.cluster.ml.has_stores else _LATER)
    try:
        at_api(platform.context, platform.transport, script, InfraError(brief, remedy=_RETRIED), deadline=300)
    except InfraError as error:
        return error
    return None
