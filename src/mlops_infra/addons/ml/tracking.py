"""MLflow with logins. Clients send artifacts through it, so they need no key of the object store."""

from __future__ import annotations

from mlops_infra.addons.ingress.names import web_name, web_url
from mlops_infra.addons.ml.shared import ADMIN, NAMESPACE, Stores
from mlops_infra.core import ApiObject
from mlops_infra.phases.addon.objects import (
    NOBODY,
    Manifest,
    budget,
    config_map,
    container,
    deployment,
    labels,
    pod_security,
    port,
    secret,
    service,
)
from mlops_infra.phases.addon.shared import spread
from mlops_infra.render import plain_templates

__all__ = ["MLFLOW", "PORT", "tracking_objects"]

MLFLOW = ApiObject("apps/v1", "Deployment", "mlflow", NAMESPACE)
PORT = 5000
_DATABASE = "postgresql+psycopg2://?connect_timeout=3&tcp_user_timeout=5000&keepalives_idle=5&keepalives_interval=2"
"""The variables of libpq have the rest. Without these limits a connection to a dead primary hangs for 15 minutes."""
_LOGINS = f"""\
[mlflow]
database_uri = {_DATABASE}
admin_username = admin
default_permission = READ
auth_cache_ttl_seconds = 5
"""
"""Without its cache every request would look its user up in the database."""
_KEEPALIVE = [
    {"name": "net.ipv4.tcp_keepalive_time", "value": "5"},
    {"name": "net.ipv4.tcp_keepalive_intvl", "value": "2"},
]
"""An idle connection to a dead instance of the object store would stay in the pool, and hold an upload for a minute."""
_UPLOADS = "4Gi"
"""An upload passes through a file. Under disk pressure the kubelet first evicts pods that exceed their request."""


def tracking_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster, name = stores.cluster, MLFLOW.name
    files = {"auth.ini": _LOGINS}
    files |= {f"{module}.py": text for module, text in plain_templates("ml", ".py").items()}
    secrets = {
        "MLFLOW_AUTH_ADMIN_PASSWORD": stores.context.secrets[ADMIN].reveal(),
        "MLFLOW_FLASK_SERVER_SECRET_KEY": stores.derived("sessions"),
    }
    pod = _pod(stores)
    notes = stores.connect(pod, "database", "s3-mlflow", settings=(files, secrets))
    spread(pod, labels(name))
    return (
        config_map(name, NAMESPACE, files),
        secret(name, NAMESPACE, secrets),
        service(name, NAMESPACE, name, (port("web", PORT),)),
        deployment(name, NAMESPACE, pod, replicas=min(2, cluster.ml_replicas), notes=notes),
        budget(name, NAMESPACE),
        *web_name(cluster, name, NAMESPACE, name, streams=True),
    )


def _pod(stores: Stores) -> Manifest:
    cluster, inside = stores.cluster, f"{MLFLOW.name}.{NAMESPACE}"
    url = web_url(cluster, MLFLOW.name)
    hosts = (url.removeprefix("https://"), inside, f"{inside}.svc", f"{inside}.svc.{cluster.network.dns_domain}")
    bucket, folder = stores.place("mlflow")
    settings = {
        "HOME": "/tmp",  # noqa: S108 - in the container
        "PYTHONPATH": "/etc/mlflow",
        "MLFLOW_BACKEND_STORE_URI": _DATABASE,
        "MLFLOW_AUTH_CONFIG_PATH": "/etc/mlflow/auth.ini",
        "MLFLOW_DISABLE_TELEMETRY": "true",
        # It would encrypt its users' API keys with a published passphrase.
        "MLFLOW_ENABLE_AI_GATEWAY": "false",
        "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
        "BOTOCORE_TCP_KEEPALIVE": "true",
        # A name does not match a header with a port.
        "MLFLOW_SERVER_ALLOWED_HOSTS": ",".join(f"{host},{host}:*" for host in (*hosts, "localhost")),
        "MLFLOW_SERVER_CORS_ALLOWED_ORIGINS": f"{url},{url}:{cluster.lb.ingress.https_port}",
    }
    server = container(
        MLFLOW.name, stores.image("mlflow"), ("-m", "serve", str(PORT), f"s3://{bucket}/{folder}"), command=["python"],
        ports={"web": PORT}, cpu="50m", memory="384Mi", ready=("/health", "web"),
        mounts={"/etc/mlflow": "settings", settings["HOME"]: "tmp"}, workingDir=settings["HOME"],
        env=[{"name": key, "value": value} for key, value in settings.items()],
        envFrom=[{"secretRef": {"name": MLFLOW.name}}],
    )  # fmt: skip
    server["resources"]["requests"]["ephemeral-storage"] = _UPLOADS
    server["readinessProbe"]["timeoutSeconds"] = 10
    # It serves until it has left the Service.
    server["lifecycle"] = {"preStop": {"exec": {"command": ["sleep", "5"]}}}
    return {
        "securityContext": pod_security(NOBODY) | {"sysctls": _KEEPALIVE},
        "containers": [server],
        "volumes": [{"name": "settings", "configMap": {"name": MLFLOW.name}}, {"name": "tmp", "emptyDir": {}}],
    }
