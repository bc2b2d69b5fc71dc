"""The administration of MLflow, run in its pods. The first argument names one of the COMMANDS."""

import base64
import json
import os
import sys
import time
import urllib.request
from collections.abc import Callable
from dataclasses import asdict, replace
from functools import cache
from typing import Any

from mlops_infra.pod.contract.store_needs import QUERIES, Need, UnreadableNeedsError, read_needs

PASSWORD = os.environ["MLFLOW_AUTH_ADMIN_PASSWORD"]
TEAMS = os.environ.get("TEAMS", "").split()
KINDS = ("experiment", "registered_model", "prompt")
OPERATOR = dict.fromkeys(KINDS, "MANAGE")
TEAM_ROLES = {
    "viewer": dict.fromkeys((*KINDS, "scorer"), "READ"),
    "operator": OPERATOR | {"scorer": "MANAGE", "workspace": "USE"},
}
"""USE allows new experiments and models. With MANAGE on its workspace a member could create users.
MLflow lets only those delete an experiment who may also delete its scorers."""
LOCK = 7_102_026
"""Any number that all replicas agree on."""


def request(method: str, path: str, body: bytes | None = None, team: str = "", timeout: int = 60) -> bytes:
    login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json", "X-MLFLOW-WORKSPACE": team}
    asked = urllib.request.Request(f"http://localhost:5000/api/{path}", body, headers, method=method)
    with urllib.request.urlopen(asked, timeout=timeout) as answer:  # noqa: S310 - a constant scheme
        return bytes(answer.read())


def call(method: str, path: str, **fields: object) -> Any:
    body = json.dumps(fields).encode() if fields else None
    return json.loads(request(method, path, body) or "{}")


def workspaces() -> list[str]:
    """Returns the workspaces of present and former teams."""
    import sqlalchemy

    engine = sqlalchemy.create_engine(os.environ["MLFLOW_BACKEND_STORE_URI"], poolclass=sqlalchemy.NullPool)
    with engine.connect() as database:
        return list(database.scalars(sqlalchemy.text("SELECT name FROM workspaces WHERE name != 'default'")))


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
        if sqlalchemy.inspect(engine).has_table("alembic_version"):
            utils._upgrade_db(engine)
        else:
            utils._initialize_tables(engine)
        store = SqlAlchemyStore()
        store.init_db(url)
        if not store.has_user("admin"):
            store.create_user("admin", PASSWORD, is_admin=True)
        store.update_user("admin", PASSWORD)
        for team in set(TEAMS) - set(workspaces()):
            lock.execute(sqlalchemy.text("INSERT INTO workspaces (name) VALUES (:team)"), {"team": team})
        if TEAMS:
            # Otherwise new experiments outside the teams would get another folder than MLflow's own uploads use.
            same = "UPDATE workspaces SET default_artifact_root = 'mlflow-artifacts:/' WHERE name = 'default'"
            lock.execute(sqlalchemy.text(same))
        present = {(role.name, role.workspace): role for role in store.list_roles()}
        for workspace, roles in {"default": {"operator": OPERATOR}, **dict.fromkeys(TEAMS, TEAM_ROLES)}.items():
            for name, rights in roles.items():
                key = (f"mlops-infra-{name}", workspace)
                role = present.get(key) or store.create_role(*key)
                _set_rights(store, role.id, rights)


def _set_rights(store: Any, role: int, rights: dict[str, str]) -> None:
    """Gives a role these rights to all objects of each kind."""
    granted = {
        right.resource_type: right for right in store.list_role_permissions(role) if right.resource_pattern == "*"
    }
    for kind, permission in rights.items():
        if kind not in granted:
            store.add_role_permission(role, kind, "*", permission)
        elif granted[kind].permission != permission:
            store.update_role_permission(granted[kind].id, permission)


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


def store_artifact(path: str, team: str) -> None:
    """Stores standard input as an artifact in the workspace of a team, or in the default one."""
    request("PUT", f"2.0/mlflow-artifacts/artifacts/{path}", sys.stdin.buffer.read(), team)


def collect() -> None:
    """Removes what was deleted, and the code that no run refers to. Served versions and schedules all stay."""
    from mlops_infra.addons.ml.programs.server.collection import Collection

    report = Collection(None).apply()
    code = report.deleted["code"]
    sys.stdout.write(f"Deleted {code.count} objects of code that no run refers to, with {code.bytes} bytes.\n")
    sys.stdout.writelines(f"Restored {name}, which may still be needed.\n" for name in report.restored)
    if report.problems:
        remedy = "If a list is damaged, delete the runs whose tag mlops.code names it. Then run this again."
        sys.exit("\n".join([*(f"Not collected: {problem}" for problem in report.problems), remedy]))


def sweep(*in_use: str) -> None:
    """Collects the plan's items, which are on standard input, unless they are in use. Its last line is a report."""
    from mlops_infra.addons.ml.programs.server.collection import Collection

    shown = sys.stdin.read()
    if not shown:
        sys.exit("This mlops-infra is older than the platform, and sends no plan. Upgrade it.")
    sys.stdout.write(json.dumps(asdict(Collection(in_use).apply(set(json.loads(shown))))) + "\n")


def plan_sweep(*in_use: str) -> None:
    """Prints the report of `sweep`, and changes nothing."""
    from mlops_infra.addons.ml.programs.server.collection import Collection

    sys.stdout.write(json.dumps(asdict(Collection(in_use).plan())) + "\n")


def archives() -> None:
    """Prints the paths of the archives of all served versions."""
    import boto3

    from mlops_infra.addons.ml.programs.server.bucket import Bucket
    from mlops_infra.addons.ml.programs.server.unused import experiment_folders

    client = boto3.client("s3")
    bucket = Bucket(os.environ["ARTIFACTS"], lambda: client)
    for folder in experiment_folders(bucket):
        sys.stdout.writelines(f"{item.path}\n" for item in bucket.files(f"{folder}/versions"))


def given_needs() -> list[Need]:
    """Returns the needs of the objects that a master has sent on standard input."""
    lists = dict(zip(QUERIES, json.load(sys.stdin), strict=True))
    try:
        return read_needs(lambda query: lists[query]["items"])
    except UnreadableNeedsError as error:
        sys.exit(str(error))


def unmet_needs() -> None:
    """Prints a line for each of the given needs with those of its files that the store lacks."""
    needs = [need for need in given_needs() if need.files]
    if not needs:
        return
    import boto3

    from mlops_infra.addons.ml.programs.server.bucket import Bucket

    client = boto3.client("s3")
    bucket = Bucket(os.environ["ARTIFACTS"], lambda: client)
    has = cache(bucket.has)  # The runs of a sweep share their code.
    for need in needs:
        if missing := tuple(path for path in need.paths(TEAMS) if not has(path)):
            sys.stdout.write(json.dumps(asdict(replace(need, files=missing))) + "\n")


def collect_packs(*options: str) -> None:
    """Deletes the packs that neither a list nor one of the given needs refers to. MLflow's bin stays as it is."""
    from mlops_infra.addons.ml.programs.server.timer import collect_if_due

    sys.stdout.write(collect_if_due(given_needs(), is_forced="--if-due" not in options) + "\n")


def forget(team: str) -> None:
    """Deletes the workspace of a former team. Its artifacts go first: without the workspace nothing reaches them."""
    if team in TEAMS:
        sys.exit(f"MLflow still has the team {team}: mlops-infra up")
    if team in workspaces():
        request("DELETE", f"2.0/mlflow-artifacts/artifacts/workspaces/{team}", team=team, timeout=86400)
        request("DELETE", f"3.0/mlflow/workspaces/{team}?mode=CASCADE", timeout=86400)


COMMANDS: dict[str, Callable[..., None]] = {
    "prepare": prepare,
    "smoke": smoke,
    "store": store_artifact,
    "collect": collect,
    "sweep": sweep,
    "plan-sweep": plan_sweep,
    "archives": archives,
    "unmet-needs": unmet_needs,
    "collect-packs": collect_packs,
    "forget": forget,
}

if __name__ == "__main__":
    COMMANDS[sys.argv[1]](*sys.argv[2:])
