"""The volumes and mounts for the folders of `--data`. Their PersistentVolumes keep a pod on the nodes with them."""

from __future__ import annotations

import json

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.text import literal
from mlops_infra.pod.contract.folders import CHECKED_AT, CLAIM_PREFIX, DATA_VARIABLE, folder_names, is_folder


def add_folders(spec: Json, data: dict[str, str], *, checker: Json, program: Json) -> None:
    """Gives the program its parts of the folders, and the container that checks them all of each."""
    for name in folder_names(data):
        claim = CLAIM_PREFIX + name
        spec["volumes"].append({"name": claim, "persistentVolumeClaim": {"claimName": claim, "readOnly": True}})
        checker["volumeMounts"].append({"name": claim, "mountPath": f"{CHECKED_AT}/{name}", "readOnly": True})
    for path, address in data.items():
        if is_folder(address):
            name, _, part = address.partition("/")
            mount = {"name": CLAIM_PREFIX + name, "mountPath": path, "readOnly": True}
            if part:
                mount["subPath"] = part
            program["volumeMounts"].append(mount)


def add_folders_to_replica(spec: Json, data: dict[str, str]) -> None:
    if folder_names(data):
        fetch = spec["initContainers"][0]
        fetch["env"].append({"name": DATA_VARIABLE, "value": literal(json.dumps(data))})
        add_folders(spec, data, checker=fetch, program=spec["containers"][0])


def mounted_folders(program: Json) -> dict[str, str]:
    """Returns the addresses of the folders that a program's container has, by their paths."""
    return {
        mount["mountPath"]: f"{mount['name'].removeprefix(CLAIM_PREFIX)}/{mount.get('subPath', '')}".rstrip("/")
        for mount in program["volumeMounts"]
        if mount["name"].startswith(CLAIM_PREFIX)
    }


def claimed_folders(template: Json) -> list[str]:
    """Returns the names of the folders that a pod needs."""
    names = (volume["name"] for volume in template["spec"].get("volumes", ()))
    return [name.removeprefix(CLAIM_PREFIX) for name in names if name.startswith(CLAIM_PREFIX)]
