"""The logins that a grant has at MLflow, the registry and the object store. A Secret holds them until they expire."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from shlex import quote
from typing import Any

from mlops_infra.addons.ingress.authority import ingress_ca
from mlops_infra.addons.ml.login import Login, user_name
from mlops_infra.addons.ml.registry import password_hash
from mlops_infra.addons.ml.shared import NAMESPACE, REGION, STATE, public_host
from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.addons.ml.tool import LOGIN_LABEL, LOGINS_SCRIPT
from mlops_infra.app.capabilities.logins import Logins
from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.app.site.kubeconfig import store
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.render import to_yaml

__all__ = ["add_logins", "files_of", "grant_of", "keys_of_seaweedfs", "remove_logins"]

_UPDATE = f"""\
running=$(kubectl -n {NAMESPACE} get deployment mlflow registry --ignore-not-found -o name) || exit
[ -z "$running" ] || exec {LOGINS_SCRIPT}
noted=$(kubectl -n {NAMESPACE} get configmap {STATE.name} --ignore-not-found -o name) || exit
[ -z "$noted" ] || kubectl -n {NAMESPACE} patch "$noted" -p '{{"data": {{"services": ""}}}}'
"""
"""Runs what `up` has installed, whatever this cluster.yaml says. Without services, the `up` that starts them does."""
_AWS_SETTINGS = "[default]\ns3 =\n  signature_version = s3v4\n"
"""No variable does this. Without it boto3 presigns URLs with version 2, which Garage refuses."""
_RETRIED = "The masters try again every five minutes. To see what is wrong: mlops-infra doctor --only ml"


def grant_of(stored: Mapping[str, Any]) -> Grant | None:
    """The grant that a Secret belongs to. None for the platform's own logins, and for other content with our label."""
    try:
        login, issued = Login.of(stored), datetime.fromisoformat(stored["metadata"]["creationTimestamp"])
        expires = datetime.fromtimestamp(int(login.expires), UTC)
    except KeyError, ValueError, TypeError:
        return None
    return (
        Grant(login.id, login.person, login.role, expires, issued, is_partly_revoked=True, team=login.team)
        if login.is_of_a_grant
        else None
    )


def files_of(cluster: Cluster, kubeconfig: Path) -> tuple[Path, ...]:
    """The files that are written beside this kubeconfig."""
    return tuple(_files(cluster, kubeconfig).values())


def _files(cluster: Cluster, kubeconfig: Path) -> dict[str, Path]:
    """The variables, the platform's CA if it has one, and the settings of the AWS clients; by their endings."""
    ml, has_buckets = cluster.ml, bool(cluster.ml.buckets or cluster.teams)
    wanted = {".env": True, ".ca.crt": not cluster.ingress.tls, ".aws": ml.has_object_store and has_buckets}
    endings = (ending for ending, is_wanted in wanted.items() if is_wanted and ml.has_stores)
    return {ending: kubeconfig.with_name(kubeconfig.name + ending) for ending in endings}


def add_logins(platform: Platform, grant: Grant, kubeconfig: Path) -> Logins:
    """Raises InfraError if they cannot be stored."""
    cluster, user = platform.cluster, user_name(grant.name, grant.team, grant.id)
    password, key, secret_key = secrets.token_hex(24), f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
    expires = str(int(grant.expires.timestamp()))
    login = Login(grant.id, expires, grant.role, user, password, password_hash(password), key, secret_key, grant.team)
    stored = login.secret()
    failure = InfraError(
        f"{grant.name} has a kubeconfig, but no logins for the ML services",
        remedy=f"mlops-infra access revoke {grant.id} && mlops-infra ml apply, then run this again.",
    )
    if grant.team and grant.team not in (admin := StoreAdmin(platform, failure.brief, failure.remedy)).teams():
        raise admin.error(f"they do not know the team {grant.team} yet")
    at_api(
        platform.context, platform.transport, f"printf %s {quote(json.dumps(stored))} | kubectl create -f -", failure
    )
    beside = _files(cluster, kubeconfig)
    path = beside[".env"]
    values, files, trusting = dict[str, str](), {"KUBECONFIG": kubeconfig}, []
    if cluster.ml.tracking:
        values |= {"MLFLOW_TRACKING_URI": f"https://{public_host(cluster, 'mlflow')}"}
        values |= login.for_mlflow
        # The default of 120 s ends the upload of a large artifact while MLflow still stores it.
        values |= {"MLFLOW_HTTP_REQUEST_TIMEOUT": "3600"}
        trusting.append("MLFLOW_TRACKING_SERVER_CERT_PATH")
    # The registry knows the team of a login, and not its role.
    if cluster.ml.registry and grant.role == "operator":
        values |= {"REGISTRY": public_host(cluster, "registry"), "REGISTRY_USER": user, "REGISTRY_PASSWORD": password}
        trusting.append("REGISTRY_CA")
    if ".aws" in beside:
        store(_AWS_SETTINGS, beside[".aws"])
        files["AWS_CONFIG_FILE"] = beside[".aws"]
        values |= {"AWS_ENDPOINT_URL": f"https://{public_host(cluster, 's3')}", "AWS_DEFAULT_REGION": REGION}
        values |= login.for_s3
        trusting.append("AWS_CA_BUNDLE")
    if authority := beside.get(".ca.crt"):
        store(ingress_ca(platform), authority)
        files |= dict.fromkeys(trusting, authority)
    lines = [
        f"# {grant.role} for {grant.name} until {grant.expires:%Y-%m-%d %H:%M} UTC. In bash or zsh: . ./{path.name}",
        'mlops_infra_files=$(CDPATH= cd -- "$(dirname -- "${BASH_SOURCE:-$0}")" && pwd)',
        *(f'export {name}="$mlops_infra_files"/{quote(file.name)}' for name, file in files.items()),
        *(f"export {name}={quote(value)}" for name, value in values.items()),
    ]
    store("\n".join(lines) + "\n", path)
    # So this one file is enough for `mlops login`. kubectl keeps extensions, and ignores them.
    texts = {name: file.read_text("utf-8") for name, file in files.items() if file != kubeconfig}
    extension = {"name": "mlops-infra", "extension": {"variables": values, "files": texts}}
    store(kubeconfig.read_text("utf-8") + to_yaml({"extensions": [extension]}), kubeconfig)
    others = tuple(one for one in beside.values() if one != path)
    return Logins(path, _update(platform, "", "The logins do not work yet"), others)


def remove_logins(platform: Platform, grants: Iterable[Grant]) -> InfraError | None:
    """Returns why a service may still accept them."""
    names = " ".join(quote(f"login-{one.id}") for one in grants)
    script = f"kubectl -n {NAMESPACE} delete secret {names} --ignore-not-found || exit\n"
    return _update(platform, script, "The logins of the ML services may still work")


def keys_of_seaweedfs(admin: StoreAdmin) -> tuple[str, ...]:
    """The users whose S3 keys lack the form that Garage asks for. Raises InfraError."""
    logins = map(Login.of, admin.items("secrets", "-l", LOGIN_LABEL))
    return tuple(sorted({one.person for one in logins if one.opens_s3 and not one.access_key.startswith("GK")}))


def _update(platform: Platform, before: str, brief: str) -> InfraError | None:
    script = before + _UPDATE
    try:
        at_api(platform.context, platform.transport, script, InfraError(brief, remedy=_RETRIED), deadline=300)
    except InfraError as error:
        return error
    return None
