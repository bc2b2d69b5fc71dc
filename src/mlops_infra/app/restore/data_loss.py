"""What a restore would discard: the keys of the running etcd compared with those of the snapshot."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass

from mlops_infra.operations.packed import unpacked

__all__ = ["DataLoss", "compare", "object_name"]

_NOT_COUNTED = ("events/", "leases/", "masterleases/", "ranges/", "apiregistration.k8s.io/")
_PREFIX = "/registry/"
_API_NAMES = {
    "minions/": "nodes/", "services/specs/": "services/", "services/endpoints/": "endpoints/", "ingress/": "ingresses/",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class DataLoss:
    """Names of objects. `known`: an etcd member responded. `back_known`: the bundle lists its keys."""

    known: bool
    created: tuple[str, ...] = ()
    """Created since the snapshot: will be removed."""
    changed: tuple[str, ...] = ()
    """Changed since the snapshot: the changes will be lost."""
    deleted: tuple[str, ...] = ()
    """Deleted since the snapshot: will exist again."""
    back_known: bool = True

    @property
    def is_nothing(self) -> bool:
        return self.known and not (self.created or self.changed or self.deleted)


def compare(packed: bytes, revision: int, listed: bytes | None) -> DataLoss:
    """`packed`: output of `keys_script`; `revision`: the snapshot's; `listed`: the keys in the snapshot, one a line.

    Events and leases are not counted. An etcd with a lower revision than the snapshot is not its source: a member that
    lost its data starts again, empty. Raises ValueError for output that cannot be read.
    """
    current = json.loads(unpacked(packed))
    if int(current["header"].get("revision", 0)) < revision:
        return DataLoss(known=False)
    created, changed, existing = [], [], set()
    for one in current.get("kvs", ()):
        key = base64.b64decode(one["key"]).decode("utf-8", "replace")
        existing.add(key)
        if _is_ignored(key):
            continue
        if int(one["create_revision"]) > revision:
            created.append(object_name(key))
        elif int(one["mod_revision"]) > revision:
            changed.append(object_name(key))
    old = {line for line in (listed or b"").decode("utf-8", "replace").splitlines() if line}
    # An object that was deleted and created again under its name was counted as created.
    deleted = [object_name(key) for key in old - existing if not _is_ignored(key)]
    return DataLoss(
        known=True,
        created=tuple(sorted(created)),
        changed=tuple(sorted(changed)),
        deleted=tuple(sorted(deleted)),
        back_known=listed is not None,
    )


def object_name(key: str) -> str:
    """`/registry/minions/name` as `nodes/name`: a few of etcd's paths have other names than the API."""
    name = key.removeprefix(_PREFIX)
    old = next((old for old in _API_NAMES if name.startswith(old)), "")
    return _API_NAMES.get(old, "") + name.removeprefix(old)


def _is_ignored(key: str) -> bool:
    return not key.startswith(_PREFIX) or key.removeprefix(_PREFIX).startswith(_NOT_COUNTED)
