"""The administration of MLflow, run in its pods. The argument names one of the functions at the end."""

import base64
import json
import os
import sys
import time
import urllib.request

PASSWORD = os.environ["MLFLOW_AUTH_ADMIN_PASSWORD"]
ROLE = "mlops-infra-operator"
LOCK = 7_102_026
"""Any number that all replicas agree on."""


def request(method: str, path: str, body: bytes | None = None) -> bytes:
    login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
    asked = urllib.request.Request(f"http://localhost:5000/api/{path}", body, headers, method=method)
    with urllib.request.urlopen(asked, timeout=60) as answer:  # noqa: S310 - a constant scheme
        return answer.read()


def call(method: str, path: str, **fields: object) -> dict:
    return json.loads(request(method, path, json.dumps(fields).encode() if fields else None) or "{}")


def prepare() -> None:
    """Creates or migrates the tables, one replica at a time, and sets what MLflow reads only at its first start."""
    import sqlalchemy
    from mlflow.server.auth.sqlalchemy_store import SqlAlchemyStore
    from mlflow.store.db import utils

    url = os.environ["MLFLOW_BACKEND_STORE_URI"]
    engine = utils.create_sqlalchemy_engine_with_retry(url)
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as lock:
        while not lock.scalar(sqlalchemy.text(f"SELECT pg_try_advisory_lock({LOCK})")):
            time.sleep(1)
        # As `mlflow db upgrade`, which cannot create the first tables.
        is_new = not sqlalchemy.inspect(engine).has_table("alembic_version")
        (utils._initialize_tables if is_new else utils._upgrade_db)(engine)
        store = SqlAlchemyStore()
        store.init_db(url)
        if not store.has_user("admin"):
            store.create_user("admin", PASSWORD, is_admin=True)
        store.update_user("admin", PASSWORD)
        role = next((one for one in store.list_roles() if one.name == ROLE), None) or store.create_role(ROLE, "default")
        has = {one.resource_type for one in store.list_role_permissions(role.id)}
        for kind in {"experiment", "registered_model", "prompt"} - has:
            store.add_role_permission(role.id, kind, "*", "MANAGE")


def smoke() -> None:
    """Writes, reads and deletes an artifact, which needs both stores."""
    content = os.urandom(100_000)
    path = f"2.0/mlflow-artifacts/artifacts/mlops-infra-smoke/{content[:4].hex()}"
    call("POST", "2.0/mlflow/experiments/search", max_results=1)
    request("PUT", path, content)
    try:
        if request("GET", path) != content:
            sys.exit("the artifact has come back changed")
    finally:
        request("DELETE", path)


def collect() -> None:
    """Removes deleted runs, models and experiments for good, with their artifacts."""
    login = {"URI": "http://localhost:5000", "USERNAME": "admin", "PASSWORD": PASSWORD}
    os.environ.update({f"MLFLOW_TRACKING_{name}": value for name, value in login.items()})
    os.execvp("mlflow", ["mlflow", "gc", "--backend-store-uri", os.environ["MLFLOW_BACKEND_STORE_URI"]])  # noqa: S606


if __name__ == "__main__":
    {"prepare": prepare, "smoke": smoke, "collect": collect}[sys.argv[1]]()
