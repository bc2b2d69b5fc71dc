"""The login of Prometheus and Alertmanager, and how masters query the two."""

from __future__ import annotations

import hashlib
import hmac
import json
from base64 import b64encode
from typing import Any

from mlops_infra.addons.ingress.names import web_url
from mlops_infra.core import Resource, Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import Manifest, secret
from mlops_infra.render import render
from mlops_infra.resources import File, kubectl_prelude

__all__ = [
    "GRAFANA_PASSWORD",
    "HEADER_FILE",
    "LOGIN_PASSWORD",
    "NAMESPACE",
    "PASSWORD_FILE",
    "asking_prelude",
    "login_on_master",
    "login_secret",
    "protected_url",
    "with_login",
]

NAMESPACE = "monitoring"
LOGIN_PASSWORD, GRAFANA_PASSWORD = "monitoring-login", "grafana-admin"
"""The names of two secrets, and of their objects."""
HEADER_FILE = "/etc/mlops-infra/monitoring-login"
"""On masters: the HTTP header with the login."""
_MOUNT = "/etc/monitoring-login"
PASSWORD_FILE = f"{_MOUNT}/password"
_BCRYPT = bytes.maketrans(
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789",
)
_PROBE = (
    'read -r login <{header}; printf "GET {path} HTTP/1.0\\r\\n%s\\r\\n\\r\\n" "$login" | '
    'nc -w 3 127.0.0.1 {port} | {{ read -r version status rest; [ "$status" = 200 ]; }}'
)
"""Health pages need the login too. In an HTTP probe, or as an argument of wget, others could read it."""


def login_secret(cluster: Cluster, password: Secret, key: Secret) -> dict[str, Any]:
    """`key`: another secret, from which the salt is derived: every run must arrive at the same hash."""
    import bcrypt  # only platforms with a login pay for the import

    text = password.reveal().encode()
    salt = b64encode(hmac.new(key.reveal().encode(), text, hashlib.sha256).digest()[:16]).translate(_BCRYPT)[:22]
    # A low cost, because the same Secret has the password itself. bcrypt reads 72 bytes.
    hashed = bcrypt.hashpw(text[:72], b"$2b$06$" + salt).decode()
    config = json.dumps({"basic_auth_users": {cluster.monitoring.login.user: hashed}})
    files = {"web.yaml": config, "password": password.reveal(), "header": _header(cluster, password)}
    return secret(LOGIN_PASSWORD, NAMESPACE, files)


def protected_url(cluster: Cluster, name: str) -> str:
    """The URL of Prometheus or Alertmanager. They have none without a login: the load balancer may be open to all."""
    return web_url(cluster, name) if cluster.has_monitoring_login else ""


def with_login(cluster: Cluster, objects: tuple[Manifest, ...]) -> tuple[Manifest, ...]:
    """The objects of Prometheus or Alertmanager, whose pods ask for the login if the platform has one."""
    for one in objects:
        if one["kind"] == "Deployment" and cluster.has_monitoring_login:
            _require_login(one["spec"]["template"]["spec"])
    return objects


def _require_login(pod: dict[str, Any]) -> None:
    (program,) = pod["containers"]
    program["args"].append(f"--web.config.file={_MOUNT}/web.yaml")
    program["volumeMounts"].append({"name": "login", "mountPath": _MOUNT})
    pod["volumes"].append({"name": "login", "secret": {"secretName": LOGIN_PASSWORD}})
    for probe in (value for name, value in program.items() if name.endswith("Probe")):
        path, port = probe.pop("httpGet")["path"], program["ports"][0]["containerPort"]
        probe["exec"] = {"command": ["/bin/sh", "-c", _PROBE.format(header=f"{_MOUNT}/header", path=path, port=port)]}


def login_on_master(cluster: Cluster, password: Secret) -> tuple[Resource, ...]:
    if not cluster.has_monitoring_login:
        return ()
    return (File(HEADER_FILE, _header(cluster, password), mode=0o600, sensitive=True),)


def asking_prelude() -> str:
    """Defines `kubectl`, and `ask services/NAME|pods/NAME PORT PATH`, for a script on a master."""
    return kubectl_prelude() + render("monitoring/ask.sh.j2", namespace=NAMESPACE, header=HEADER_FILE)


def _header(cluster: Cluster, password: Secret) -> str:
    login = f"{cluster.monitoring.login.user}:{password.reveal()}"
    return f"Authorization: Basic {b64encode(login.encode()).decode()}\n"
