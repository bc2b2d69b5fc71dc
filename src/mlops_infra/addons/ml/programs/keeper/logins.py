"""The logins at the registry, the object store and MLflow. Each grant is a Secret, which the services follow."""

import base64
import fcntl
import hashlib
import json
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra.addons.ml.programs.keeper.garage import Garage, create_buckets, is_full, working
from mlops_infra.addons.ml.programs.keeper.objects import NAMESPACE, is_ready, path_of
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError, address, ignoring, request, unavailable

LABEL = "mlops-infra-login"
RUN_LABEL = "mlops-infra-run-login"
NEVER = "32503680000"
"""The end of the platform's own logins, and of those of unfinished runs."""
MLFLOW = f"http://mlflow.{NAMESPACE}:5000"
GRANTED = re.compile(r".+\+[0-9a-f]{8}")
"""MLflow's users of `mlops-infra access`, and of runs. Others are left alone."""
OURS = "mlops-infra "
"""The start of the names of our keys in Garage. Others are left alone."""
FREEING_KEY = "mlflow-freeing"
"""The key with which MLflow deletes files, which must also work on a full disk."""
NONE = "-"
"""In place of the hash or the key of a login that does not open the registry or the object store."""


@dataclass(frozen=True)
class Grant:
    """A grant has the words of the key `login` in its Secret. `expires` is in seconds since 1970."""

    id: str
    expires: str
    role: str
    user: str
    password: str = field(repr=False)
    hash: str = field(repr=False)
    access_key: str
    secret_key: str = field(repr=False)
    team: str = ""

    @property
    def is_valid(self) -> bool:
        return int(self.expires) > time.time()

    @property
    def can_start_runs(self) -> bool:
        """Whether it is that of a person who is an operator. Only people have a hash for the registry."""
        return self.role == "operator" and self.hash != NONE

    @property
    def member(self) -> tuple[str, str]:
        """Its person and its team."""
        return self.user.partition("+")[0], self.team


@dataclass(frozen=True, kw_only=True)
class RunLogin(Grant):
    """The login of a run, which its Secret has as JSON. `shared_in` is its namespace, if it starts other runs."""

    ticket: str
    shared_in: str

    @property
    def secret_name(self) -> str:
        return f"run-login-{self.id}"


@dataclass(frozen=True)
class Key:
    """A key of the object store. Without `buckets` it opens all, and creates new ones.

    It only reads those of them that are in `read_only`.
    """

    name: str
    id: str
    secret: str = field(repr=False)
    buckets: list[str] | None
    read_only: tuple[str, ...] = ()
    expires: int = 0


def in_force(grants: list[Grant], settings: Json) -> list[Grant]:
    """Returns the grants that open something. Those of a team that has left cluster.yaml rest until it returns.

    The login of a run rests while its person is no operator of its team, or while nothing would notice the run's end.
    """
    valid = [grant for grant in grants if grant.is_valid and (not grant.team or grant.team in settings["teams"])]
    operators = {grant.member for grant in valid if grant.can_start_runs}
    return [
        grant
        for grant in valid
        if not isinstance(grant, RunLogin) or (grant.member in operators and "runs" in settings["watchers"])
    ]


def text_of(secret: Json, key: str) -> str:
    return base64.b64decode(secret["data"][key]).decode()


def basic(login: str) -> dict[str, str]:
    return {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}


@contextmanager
def locked() -> Iterator[None]:
    """The lock under which grants are read and applied: with an older list, one caller would undo another."""
    # The interpreter is a file that all processes of the container share, and that `up` does not replace.
    with Path(sys.executable).open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def read_grants(api: Api) -> list[Grant]:
    return [Grant(*text_of(secret, "login").split()) for secret in api.items(path_of("secrets"), LABEL)]


def read_run_logins(api: Api) -> list[RunLogin]:
    return [RunLogin(**json.loads(text_of(secret, "login"))) for secret in api.items(path_of("secrets"), RUN_LABEL)]


@contextmanager
def all_grants(api: Api) -> Iterator[list[Grant]]:
    """Yields the grants and the logins of runs under the lock."""
    with locked():
        yield [*read_grants(api), *read_run_logins(api)]


# --- the registry


def registry(api: Api, _: Json, grants: list[Grant]) -> None:
    nodes = api.call("GET", path_of("secrets/registry-nodes"))
    keeper = api.call("GET", path_of("secrets/registry-keeper"))
    pushers = [grant for grant in grants if grant.role == "operator" and grant.hash != NONE]
    lines = [
        text_of(nodes, "htpasswd"),
        text_of(keeper, "htpasswd"),
        *(f"{grant.user}:{grant.hash}" for grant in pushers),
    ]
    # A user that only this list has, with the password of the nodes. A pod that accepts it has read the list.
    witness = f"list-{hashlib.sha256(repr(lines).encode()).hexdigest()[:16]}"
    lines.append(f"{witness}:{lines[0].partition(':')[2]}")
    content = {"stringData": {"htpasswd": "\n".join(lines) + "\n"}}
    if api.get(path_of("secrets/registry-logins")) is None:
        api.call("POST", path_of("secrets"), {"metadata": {"name": "registry-logins"}, **content})
    else:
        api.patch(path_of("secrets/registry-logins"), content)
    login = basic(f"{witness}:{text_of(nodes, 'login').partition(':')[2]}")
    for pod in filter(is_ready, api.items(path_of("pods"), "app.kubernetes.io/name=registry")):
        until_accepted(api, pod, login)


def until_accepted(api: Api, pod: Json, login: dict[str, str]) -> None:
    name = pod["metadata"]["name"]
    for _ in range(60):
        with ignoring(401):
            request("GET", f"http://{address(pod['status']['podIP'], 5000)}/v2/", None, login)
            return
        # A kubelet updates the files of a pod when the pod changes, and otherwise only after a minute.
        api.patch(path_of(f"pods/{name}"), {"metadata": {"annotations": {"mlops-infra/logins": str(time.time())}}})
        time.sleep(1)
    raise unavailable(f"{name} has not read the new logins")


# --- the object store


def s3(api: Api, settings: Json, grants: list[Grant], *, retires: bool = True) -> None:
    keys = [Key(**fields) for fields in json.loads(os.environ["S3_KEYS"])]
    keys += [key_of(grant, settings) for grant in grants if grant.access_key != NONE]
    for store in settings["garage"]:
        garage = working(api, store)
        present = {listed["id"]: listed for listed in garage("ListKeys")}
        if retires:
            for id_ in present.keys() - {key.id for key in keys}:
                retire(garage, present[id_])
        buckets, has_room = garage.buckets(), not is_full(garage.members())
        for key in keys:
            is_active = key.id in present and not present[key.id]["expired"]
            if not is_active:
                is_active = add_key(garage, key, is_new=key.id not in present)
            if is_active:
                may_write = has_room or key.buckets is None or key.name == FREEING_KEY
                allow(garage, key, buckets, writes=may_write)


def add_new_keys(api: Api, settings: Json, grants: list[Grant]) -> None:
    """Adds keys that Garage cannot have yet. Unlike `s3`, it does not read those of all other logins."""
    for store in settings["garage"]:
        garage = working(api, store)
        buckets = {name: bucket | {"keys": []} for bucket in garage("ListBuckets") for name in bucket["globalAliases"]}
        has_room = not is_full(garage.members())
        for grant in grants:
            key = key_of(grant, settings)
            if add_key(garage, key, is_new=True):
                allow(garage, key, buckets, writes=has_room)


def key_of(grant: Grant, settings: Json) -> Key:
    buckets = list(settings["buckets"])
    read_only = []
    if grant.team:
        read_only = [name for name in buckets if grant.team not in settings["writers"].get(name, ())]
        buckets.append(grant.team)
    if grant.role != "operator":
        read_only = buckets
    return Key(grant.user, grant.access_key, grant.secret_key, buckets, tuple(read_only), int(grant.expires))


def retire(garage: Garage, listed: Json) -> None:
    """Lets a key of ours expire. Garage never takes the id of a deleted key again, and a restore can bring it back."""
    if listed["name"].startswith(OURS) and not listed["expired"]:
        garage("UpdateKey", {"expiration": "2000-01-01T00:00:00Z"}, id=listed["id"])


def add_key(garage: Garage, key: Key, *, is_new: bool) -> bool:
    """Returns whether Garage takes the key. Some of its versions refuse those that were made for SeaweedFS."""
    try:
        if is_new:
            garage("ImportKey", {"accessKeyId": key.id, "secretAccessKey": key.secret, "name": OURS + key.name})
    except RequestError as error:
        # A restore of etcd can bring back a run whose key was deleted.
        was_deleted = error.status == 409
        is_of_seaweedfs = error.status == 400 and not key.id.startswith("GK")
        if not (was_deleted or is_of_seaweedfs):
            raise
        return False
    ends: Json = {"neverExpires": True}
    if key.expires:
        ends = {"expiration": datetime.fromtimestamp(key.expires, UTC).isoformat()}
    garage("UpdateKey", {**ends, "allow": {"createBucket": key.buckets is None}}, id=key.id)
    return True


def allow(garage: Garage, key: Key, buckets: dict[str, Json], *, writes: bool) -> None:
    """Sets the rights of a key. No key owns a bucket: an owner could delete it, or publish it."""
    for name, bucket in buckets.items():
        opens = key.buckets is None or name in key.buckets
        wanted = {"read": opens, "write": opens and writes and name not in key.read_only, "owner": False}
        present: Json = next((entry["permissions"] for entry in bucket["keys"] if entry["accessKeyId"] == key.id), {})
        wrong = [right for right in wanted if wanted[right] != present.get(right, False)]
        denied = {right: True for right in wrong if not wanted[right]}
        allowed = {right: True for right in wrong if wanted[right]}
        for endpoint, change in (("DenyBucketKey", denied), ("AllowBucketKey", allowed)):
            if change:
                garage(endpoint, {"bucketId": bucket["id"], "accessKeyId": key.id, "permissions": change})


# --- MLflow


def call_mlflow(method: str, path: str, **fields: object) -> Json:
    admin = basic(f"admin:{os.environ['MLFLOW_PASSWORD']}")
    answer: Json = json.loads(request(method, f"{MLFLOW}/api/{path}", fields or None, admin, timeout=60) or "{}")
    return answer


def mlflow_users() -> dict[str, set[int]]:
    """Returns the ids of each user's roles."""
    users = call_mlflow("GET", "2.0/mlflow/users/list")["users"]
    return {user["username"]: {role["id"] for role in user["roles"]} for user in users}


def delete_mlflow_user(name: str) -> None:
    call_mlflow("DELETE", "2.0/mlflow/users/delete", username=name)


def add_mlflow_users(grants: list[Grant], *, are_new: bool = False) -> None:
    """Gives each grant its user and its role. If MLflow cannot have them yet, the other users are not read."""
    present = {} if are_new else mlflow_users()
    listed = call_mlflow("GET", "3.0/mlflow/roles/list")["roles"]
    roles = {(role["workspace"], role["name"]): role["id"] for role in listed}
    without_role = []
    for grant in grants:
        # Outside the teams a viewer needs no role.
        role = roles.get((grant.team or "default", f"mlops-infra-{grant.role}"))
        if role is None and (grant.team or grant.role == "operator"):
            without_role.append(grant.user)
            continue
        if grant.user not in present:
            call_mlflow("POST", "2.0/mlflow/users/create", username=grant.user, password=grant.password)
        if role is not None and role not in present.get(grant.user, ()):
            call_mlflow("POST", "3.0/mlflow/roles/assign", username=grant.user, role_id=role)
    if without_role:
        raise unavailable(f"MLflow has no role for {', '.join(without_role)} yet: mlops-infra ml apply")


def wait_for_mlflow_users() -> dict[str, set[int]]:
    """Returns `mlflow_users()` of an MLflow that may have just started.

    Its Service refuses connections until kube-proxy knows the new pod. The ten seconds count from the first attempt:
    the caller holds the lock, so a request that has timed out is not repeated.
    """
    end = time.monotonic() + 10
    while True:
        try:
            return mlflow_users()
        except RequestError as error:
            if error.is_refusal or time.monotonic() >= end:
                raise
        time.sleep(1)


def mlflow(_: Api, __: Json, grants: list[Grant]) -> None:
    present = wait_for_mlflow_users()
    gone = [name for name in set(present) - {grant.user for grant in grants} if GRANTED.fullmatch(name)]
    for name in gone:
        delete_mlflow_user(name)
    add_mlflow_users(grants)
    if gone:
        time.sleep(5)  # the replicas have cached their passwords


# --- the commands of main.py

SERVICES: dict[str, Callable[[Api, Json, list[Grant]], None]] = {"registry": registry, "s3": s3, "mlflow": mlflow}


def s3_keys(api: Api, settings: Json) -> None:
    """Adds the keys of the object store. Those from before a rotation stay: the services still use them."""
    with all_grants(api) as grants:
        s3(api, settings, in_force(grants, settings), retires=False)


def set_up(api: Api, settings: Json) -> None:
    """Creates what the services need before they start."""
    create_buckets(api, settings)
    s3_keys(api, settings)
    if "registry" in settings["logins"]:
        with all_grants(api) as grants:
            registry(api, settings, in_force(grants, settings))


def update(api: Api, settings: Json) -> None:
    """Updates all services, also if one of them is down, and then deletes the Secrets of expired grants."""
    with all_grants(api) as grants:
        valid, failures = in_force(grants, settings), []
        for name in settings["logins"]:
            try:
                SERVICES[name](api, settings, valid)
            except RequestError as error:
                failures.append(f"the logins are not up to date in {name}: {error}")
        if failures:
            sys.exit("\n".join(failures))
        for grant in grants:
            if grant not in valid and not grant.is_valid and not isinstance(grant, RunLogin):
                api.delete(path_of(f"secrets/login-{grant.id}"))
