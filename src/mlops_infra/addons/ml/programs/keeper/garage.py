"""Garage through its admin API: the layout of its instances, its buckets and its limits.

The settings have `garage`, the number of instances by the name of each store. There are two during a migration.
"""

import hashlib
import os
import sys
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from json import loads
from typing import Any
from urllib.parse import urlencode

from mlops_infra.addons.ml.programs.keeper.objects import path_of
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError, address, request, unavailable
from mlops_infra.pod.contract.reserves import Reserves

RPC_PORT, ADMIN_PORT = 3901, 3903
PEERS = "mlops-infra/peers"
"""An annotation of the pods: those with different values have different secrets, and cannot talk to each other."""
TIMEOUTS = {"GetNodeInfo": 4, "GetClusterStatus": 10}
"""Seconds for what an instance answers alone. Other requests can wait 30 s for a silent instance."""
FETCH_DELAY = 62
"""Seconds after which an instance fetches a block that it lacks: twice its time limit for a request."""


@dataclass(frozen=True)
class Garage:
    """A client of one instance, through which the whole store is administered."""

    host: str

    def __call__(self, endpoint: str, body: object = None, **query: str) -> Any:
        method = "GET" if body is None and endpoint.startswith(("Get", "List")) else "POST"
        url = f"http://{address(self.host, ADMIN_PORT)}/v2/{endpoint}?{urlencode(query)}"
        login = {"Authorization": f"Bearer {os.environ['GARAGE_ADMIN_TOKEN']}"}
        return loads(request(method, url, body, login, timeout=TIMEOUTS.get(endpoint, 40)) or "null")

    def buckets(self) -> dict[str, Json]:
        listed = (self("GetBucketInfo", id=bucket["id"]) for bucket in self("ListBuckets"))
        return {name: bucket for bucket in listed for name in bucket["globalAliases"]}

    def members(self) -> list[Json]:
        """Returns the instances of the layout."""
        return [node for node in self("GetClusterStatus")["nodes"] if node["role"]]


def pods_of(api: Api, store: str) -> list[Json]:
    found = api.items(path_of("pods"), f"app.kubernetes.io/name={store}")
    return [pod for pod in found if not pod["metadata"].get("deletionTimestamp")]


def answering(pods: Iterable[Json]) -> Iterator[tuple[str, str, Garage]]:
    """Yields the pod's name, Garage's id and a client, for each instance that responds."""
    for pod in pods:
        if host := pod["status"].get("podIP"):
            try:
                (node,) = Garage(host)("GetNodeInfo", node="self")["success"]
            except RequestError:
                continue
            yield pod["metadata"]["name"], node, Garage(host)


def working(api: Api, store: str) -> Garage:
    """Returns an instance that has a quorum. Raises RequestError."""
    for _, _, garage in answering(pods_of(api, store)):
        if garage("GetClusterHealth")["status"] != "unavailable":
            return garage
    raise unavailable(f"no instance of {store} has a quorum")


# --- the layout


def arrange(api: Api, store: str, size: int, capacity: int) -> Garage | None:
    """Connects the instances, and gives each new one its place. Returns one of them if the store has a layout.

    An instance with an empty volume has a new id. It takes the place of its pod's old id only while all other
    members are up: otherwise the store could forget data that a returning instance still has.
    """
    pods = pods_of(api, store)
    found = list(answering(pods))
    if not found:
        return None
    ids, first = {name: node for name, node, _ in found}, found[0][2]
    up = {node["id"] for node in first("GetClusterStatus")["nodes"] if node["isUp"]}
    if apart := [f"{node}@{address(instance.host, RPC_PORT)}" for _, node, instance in found if node not in up]:
        first("ConnectClusterNodes", apart)
    layouts = [(instance("GetClusterLayout"), instance) for _, _, instance in found]
    layout, garage = max(layouts, key=lambda pair: pair[0]["version"])
    places = {role["zone"]: role["id"] for role in layout["roles"]}
    if not places:
        changes = first_places(pods, ids, size)
    else:
        changes = {name: node for name, node in ids.items() if places.get(name) != node}
        if len(changes) != 1 or len(ids) != size or size == 1:
            changes = {}
        changes = {name: node for name, node in changes.items() if has_room(garage, name, node)}
    if changes:
        roles = [{"id": places[name], "remove": True} for name in changes if name in places]
        roles += [{"id": node, "zone": name, "capacity": capacity, "tags": []} for name, node in changes.items()]
        garage("UpdateClusterLayout", {"roles": roles})
        garage("ApplyClusterLayout", {"version": layout["version"] + 1})
        print(f"{store}: {', '.join(changes)} joined the layout", flush=True)
    elif len(ids) == size and set(ids.values()) == set(places.values()) and is_moving(garage):
        # Garage would wait for the replaced instance for ever.
        garage("ClusterLayoutSkipDeadNodes", {"version": layout["version"], "allowMissingData": False})
    return garage if places or changes else None


def has_room(garage: Garage, name: str, node: str) -> bool:
    """Whether all objects fit on a new instance. Garage would copy them until its disk is full."""
    nodes = garage("GetClusterStatus")["nodes"]
    disk = next((found.get("dataPartition") for found in nodes if found["id"] == node), None)
    if disk is None:
        return False
    # Less than the reserve, so that the objects of a full store still fit on the disk that they have just left.
    room = max(disk["available"] - Reserves.in_pod(disk["total"]).eviction, 0)
    if sum(map(bytes_in, garage.buckets().values())) > room:
        say_once(f"{name} gets no data, because its disk is too small: docs/how-to/object-store.md#choose-the-nodes")
        return False
    return True


@cache
def say_once(text: str) -> None:
    print(text, flush=True)


def first_places(pods: list[Json], ids: dict[str, str], size: int) -> dict[str, str]:
    """Returns the ids of a new store by pod, but none until all pods run. A pod without a node gets a placeholder."""
    homeless = [
        pod["metadata"]["name"]
        for pod in pods
        if any(condition.get("reason") == "Unschedulable" for condition in pod["status"].get("conditions", ()))
    ]
    if len(ids) + len(homeless) != size or len(ids) * 2 <= size:
        return {}
    return ids | {name: hashlib.sha256(name.encode()).hexdigest() for name in homeless}


def is_moving(garage: Garage) -> bool:
    """Whether an instance of an earlier layout still counts."""
    return any(version["status"] == "Draining" for version in garage("GetClusterLayoutHistory")["versions"])


# --- the limits


def fullest(members: list[Json]) -> Json | None:
    """Returns the instance whose disk limits the store, or None if no instance reports its disk.

    A single disk that something else has filled does not stop the store: the other two still make a quorum.
    """
    reporting = [node for node in members if node["isUp"] and node.get("dataPartition")]
    usable = [node for node in reporting if not _is_given_up(node)]
    counted = usable if len(usable) * 2 > len(members) else reporting
    return min(counted, key=disk_room, default=None)


def disk_room(node: Json) -> int:
    """Returns the bytes that fit before the reserve of an instance's disk is touched. Negative if it is."""
    return int(node["dataPartition"]["available"]) - _reserves(node).uploads


def is_full(members: list[Json]) -> bool:
    """Whether the keys must stop writing. Garage checks a quota only after it has stored the upload."""
    node = fullest(members)
    return node is not None and node["dataPartition"]["available"] < _reserves(node).writes


def _is_given_up(node: Json) -> bool:
    reserves = _reserves(node)
    return bool(node["dataPartition"]["available"] < reserves.eviction - reserves.part(0.05))


def _reserves(node: Json) -> Reserves:
    return Reserves.in_pod(node["dataPartition"]["total"])


def bytes_in(bucket: Json) -> int:
    return int(bucket["bytes"] + bucket["unfinishedMultipartUploadBytes"])


def free_room(buckets: dict[str, Json], members: list[Json], limit: int) -> int:
    """Returns the bytes that fit within the limit and the disks' reserve. Beyond one of these it is negative."""
    room = limit - sum(map(bytes_in, buckets.values()))
    node = fullest(members)
    return room if node is None else min(room, disk_room(node))


def quotas(
    buckets: dict[str, Json], members: list[Json], limit: int, caps: dict[str, int], kept: dict[str, int]
) -> dict[str, int]:
    """Returns the quotas that have to change.

    Garage has them only for single buckets, so each is offered all that is left, up to its entry in `caps`.
    `kept` has the bytes that a bucket must leave free.
    """
    used = {name: bytes_in(bucket) for name, bucket in buckets.items()}
    room = free_room(buckets, members, limit)
    wanted = {name: max(bucket["bytes"], used[name] + room - kept.get(name, 0)) for name, bucket in buckets.items()}
    wanted |= {name: min(cap, wanted[name]) for name, cap in caps.items() if name in wanted}
    changed = {}
    for name, size in wanted.items():
        present = buckets[name]["quotas"]["maxSize"]
        tolerance = 0 if name in caps else max(room - kept.get(name, 0), 0) // 50
        if present is None or abs(present - size) > tolerance:
            changed[name] = size
    return changed


def limits_teams(api: Api, settings: Json, store: str) -> bool:
    """Whether the teams' quotas and reserve count. The buckets of a store that is being filled may exceed them."""
    if not settings["teams"] or store != settings["store"]:
        return False
    noted = (api.get(path_of("configmaps/state")) or {}).get("data", {})
    return bool(noted.get("quotas") != "off")


def limit_buckets(garage: Garage, buckets: dict[str, Json], sizes: dict[str, int]) -> None:
    for name, size in sizes.items():
        garage("UpdateBucket", {"quotas": {"maxSize": size, "maxObjects": None}}, id=buckets[name]["id"])


# --- the commands of main.py


def regroup(api: Api, settings: Json) -> None:
    """Restarts all instances that have the secret from before a rotation: a rolling update would find no quorum."""
    for pod in (pod for store in settings["garage"] for pod in pods_of(api, store)):
        if pod["metadata"]["annotations"][PEERS] != settings["peers"]:
            api.delete(path_of(f"pods/{pod['metadata']['name']}"))


def missing_buckets(api: Api, settings: Json) -> None:
    """Prints those of the services' buckets that the store lacks: all of them if it is new, or has lost its data."""
    if (store := settings["store"]) in settings["garage"]:
        print(*set(settings["own_buckets"]) - working(api, store).buckets().keys(), end="")


def create_buckets(api: Api, settings: Json) -> None:
    """Creates the buckets that are missing, with their quotas."""
    for store in settings["garage"]:
        garage = working(api, store)
        for name in set(settings["own_buckets"] + settings["buckets"] + settings["teams"]) - garage.buckets().keys():
            garage("CreateBucket", {"globalAlias": name})
        buckets = garage.buckets()
        caps = settings["quotas"] if limits_teams(api, settings, store) else {}
        limit_buckets(garage, buckets, quotas(buckets, garage.members(), settings["limit"], caps, {}))


def still_fetching(garage: Garage, nodes: set[str]) -> int:
    """Returns the length of the longest queue of blocks that an instance has not caught up with, or 0 if all have.

    A layout is complete when the metadata has arrived; the blocks follow. A queue also has entries for each recent
    write and deletion, so under load it is never empty. But its worker is idle only when no entry is due.
    """
    due, waiting = time.monotonic() + FETCH_DELAY, dict.fromkeys(nodes, 0)
    while waiting and time.monotonic() < due + 30:
        for node in [*waiting]:
            is_due, workers = time.monotonic() > due, garage("ListWorkers", {}, node=node)["success"][node]
            (worker,) = (worker for worker in workers if worker["name"] == "Block resync worker #1")
            waiting[node] = worker["queueLength"]
            if not waiting[node] or (is_due and worker["state"] == "idle"):
                del waiting[node]
        if waiting:
            time.sleep(1)
    return max(waiting.values(), default=0)


def spare(api: Api, settings: Json, node: str) -> None:
    """Fails unless the instances on the other nodes have all data."""
    store = settings["store"]
    elsewhere = [pod for pod in pods_of(api, store) if pod["spec"].get("nodeName") != node]
    others = {instance for _, instance, _ in answering(elsewhere)}
    garage = working(api, store)
    others &= {member["id"] for member in garage.members() if member["isUp"]}
    if len(others) < 2:
        sys.exit("fewer than two instances of the object store are up on other nodes")
    if is_moving(garage):
        sys.exit("a new instance of the object store is still being filled")
    if lagging := still_fetching(garage, others):
        sys.exit(f"another instance of the object store still has to check {lagging} blocks. Try again later")
    for other in others:
        errors = garage("ListBlockErrors", node=other)["success"][other]
        if lacking := [block for block in errors if block["refcount"]]:
            sys.exit(f"an instance of the object store on another node lacks {len(lacking)} blocks")


def space(api: Api, settings: Json) -> None:
    """Prints for each instance that is up its claim, its used KiB, and the free and the total KiB of its disk."""
    for store in settings["garage"]:
        garage = working(api, store)
        used = sum(map(bytes_in, garage.buckets().values()))
        for node in (member for member in garage.members() if member["isUp"] and member.get("dataPartition")):
            disk = node["dataPartition"]
            print(f"data-{node['role']['zone']}", -(-used // 1024), disk["available"] // 1024, disk["total"] // 1024)
