"""MLflow with logins. Clients send artifacts through it, so they need no key of the object store."""

from __future__ import annotations

from mlops_infra.addons.ingress.names import web_url
from mlops_infra.addons.ml.shared import ADMIN, NAMESPACE, Stores
from mlops_infra.core import ApiObject
from mlops_infra.model.sections.ml import SEAWEEDFS
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.pod import shipping

__all__ = ["FREEING_KEY", "MLFLOW", "tracking_objects"]

MLFLOW = ApiObject("apps/v1", "Deployment", "mlflow", NAMESPACE)
FREEING_KEY = "mlflow-freeing"
"""The key with which the server frees room. On a nearly full disk its usual key cannot even delete."""
_DATABASE = "postgresql+psycopg2://?connect_timeout=3&tcp_user_timeout=5000&keepalives_idle=5&keepalives_interval=2"
"""The variables of libpq have the rest. Without these limits a connection to a dead primary hangs for 15 minutes."""
_LOGINS = f"""\
[mlflow]
database_uri = {_DATABASE}
admin_username = admin
default_permission = READ
grant_default_workspace_access = true
auth_cache_ttl_seconds = 5
"""
"""Without its cache every request would look its user up in the database."""
_PACKAGE = "mlops_infra.addons.ml.programs.server"
_SERVER = f"{_PACKAGE}.serve"
_COMPILED = "/compiled"
"""Where the programs beside the server keep compiled files. It is in memory, so that a full disk cuts none short."""


def tracking_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster, name = stores.cluster, MLFLOW.name
    programs = shipping.Programs(_SERVER, image_has_libraries=True)
    # Scripts on the masters run /etc/mlflow/admin.py.
    admin = shipping.script(f"{_PACKAGE}.admin", compiled_in=_COMPILED)
    files = {"auth.ini": _LOGINS, "admin.py": admin, **programs.files}
    secrets = {
        "MLFLOW_AUTH_ADMIN_PASSWORD": stores.context.secrets[ADMIN].reveal(),
        "MLFLOW_FLASK_SERVER_SECRET_KEY": stores.derived("sessions"),
    }
    url, inside = web_url(cluster, name), f"{name}.{NAMESPACE}"
    names = (url.removeprefix("https://"), inside, f"{inside}.svc", f"{inside}.svc.{cluster.network.dns_domain}")
    # A name does not match a header with a port.
    hosts = ",".join(f"{host},{host}:*" for host in (*names, "localhost"))
    values = {"url": url, "hosts": hosts, "database": _DATABASE, "place": stores.place("mlflow")}
    has_limits = cluster.ml.has_object_store and cluster.ml_store != SEAWEEDFS
    if has_limits:
        secrets["FREEING_KEY_ID"], secrets["FREEING_KEY_SECRET"] = stores.key(FREEING_KEY)
    objects = manifests(
        "ml/mlflow", cluster, files=files, secrets=secrets, has_limits=has_limits, **values,
        command=shipping.command(_SERVER), archive=programs.binary_data(), compiled=_COMPILED,
        programs=shipping.volume(name), programs_folder=shipping.FOLDER, python_path=shipping.ARCHIVE,
    )  # fmt: skip
    return stores.served(name, objects, "database", "s3-mlflow", settings=(files, secrets))
