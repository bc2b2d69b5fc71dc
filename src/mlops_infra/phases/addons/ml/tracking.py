"""MLflow with logins. Clients send artifacts through it, so they need no key of the object store."""

from __future__ import annotations

from collections.abc import Iterable

from mlops_infra.core import ApiObject
from mlops_infra.phases.addons.ingress.names import web_name, web_url
from mlops_infra.phases.addons.ml.shared import ADMIN, NAMESPACE, Stores
from mlops_infra.phases.addons.objects import (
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
from mlops_infra.phases.addons.shared import spread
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
"""Without its cache every request would compute a password hash."""
_PLUGIN = {
    "METADATA": "Metadata-Version: 2.1\nName: mlops-infra-downloads\nVersion: 1\n",
    "entry_points.txt": "[mlflow.app]\nbasic-auth = downloads:create_app\n",
}
"""Makes downloads.py a plugin of MLflow. It takes the name of the app that it wraps, which MLflow treats specially."""


def tracking_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster, name = stores.cluster, MLFLOW.name
    files = {"auth.ini": _LOGINS, **_PLUGIN}
    files |= {f"{module}.py": text for module, text in plain_templates("ml", ".py").items()}
    secrets = {
        "MLFLOW_AUTH_ADMIN_PASSWORD": stores.context.secrets[ADMIN].reveal(),
        "MLFLOW_FLASK_SERVER_SECRET_KEY": stores.derived("sessions"),
    }
    pod = _pod(stores, files)
    notes = stores.connect(pod, "database", "s3", settings=(files, secrets))
    spread(pod, labels(name))
    return (
        config_map(name, NAMESPACE, files),
        secret(name, NAMESPACE, secrets),
        service(name, NAMESPACE, name, (port("web", PORT),)),
        deployment(name, NAMESPACE, pod, replicas=min(2, cluster.ml_replicas), notes=notes),
        budget(name, NAMESPACE),
        *web_name(cluster, name, NAMESPACE, name, streams=True),
    )


def _pod(stores: Stores, files: Iterable[str]) -> Manifest:
    cluster, inside = stores.cluster, f"{MLFLOW.name}.{NAMESPACE}"
    url = web_url(cluster, MLFLOW.name)
    hosts = (url.removeprefix("https://"), inside, f"{inside}.svc", f"{inside}.svc.{cluster.network.dns_domain}")
    bucket, folder = stores.place("mlflow")
    options = (
        "--app-name=basic-auth", "--host=0.0.0.0", f"--port={PORT}", "--workers=1",
        f"--artifacts-destination=s3://{bucket}/{folder}",
        # A name does not match a header with a port.
        f"--allowed-hosts={','.join(f'{host},{host}:*' for host in (*hosts, 'localhost'))}",
        f"--cors-allowed-origins={url},{url}:{cluster.lb.ingress.https_port}",
        # Longer than the ingress controller keeps idle connections.
        "--uvicorn-opts=--timeout-keep-alive 100",
    )  # fmt: skip
    settings = {
        "HOME": "/tmp",  # noqa: S108 - in the container
        "PYTHONPATH": "/etc/mlflow",
        "MLFLOW_BACKEND_STORE_URI": _DATABASE,
        "MLFLOW_AUTH_CONFIG_PATH": "/etc/mlflow/auth.ini",
        "MLFLOW_DISABLE_TELEMETRY": "true",
        "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
    }

    def of(name: str, *command: str, ports: dict[str, int]) -> Manifest:
        return container(
            name, stores.image("mlflow"), command[1:], ports=ports, cpu="50m", memory="512Mi",
            mounts={"/etc/mlflow": "settings", settings["HOME"]: "tmp"}, command=[command[0]],
            ready=("/health", "web") if ports else None, workingDir=settings["HOME"],
            env=[{"name": key, "value": value} for key, value in settings.items()],
            envFrom=[{"secretRef": {"name": MLFLOW.name}}],
        )  # fmt: skip

    server = of("mlflow", "mlflow", "server", *options, ports={"web": PORT})
    server["readinessProbe"]["timeoutSeconds"] = 10
    # It serves until it has left the Service.
    server["lifecycle"] = {"preStop": {"exec": {"command": ["sleep", "5"]}}}
    paths = [
        {"key": key, "path": f"mlops_infra_downloads-1.dist-info/{key}" if key in _PLUGIN else key} for key in files
    ]
    return {
        "securityContext": pod_security(NOBODY),
        "initContainers": [of("prepare", "python", "/etc/mlflow/admin.py", "prepare", ports={})],
        "containers": [server],
        "volumes": [
            {"name": "settings", "configMap": {"name": MLFLOW.name, "items": paths}},
            {"name": "tmp", "emptyDir": {}},
        ],
    }
