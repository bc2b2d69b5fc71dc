"""The names by which nodes, pods and `mlops` know the read-only folders of `ml.folders`."""

from __future__ import annotations

from mlops_infra.pod.contract.stored_inputs import is_stored_input

FOLDERS_MAP = "mlops-folders"
"""The ConfigMap of a namespace. It has the hosts of each folder that the team may read, as JSON under `json`."""
CLAIM_PREFIX = "mlops-folder-"
"""With a folder's name it is that of its claim, and of its volume in a pod."""
LABEL_PREFIX = "folders.mlops-infra/"
"""With a folder's name it is the label in which a node reports WORKS, or one of FAULTS."""
WORKS = "ok"
FAULTS = {
    "unchecked": "has not been checked",
    "missing": "does not exist",
    "unmounted": "lacks a mount",
    "empty": "has no files",
    "unreadable": "is not readable for pods",
    "silent": "does not respond",
    "overlaps": "overlaps a folder of the platform",
    "unbound": "cannot be mounted read-only",
}
CHECKED_AT = "/etc/mlops/folders"
"""Where the container that checks them has the whole folders, each under its name."""
DATA_VARIABLE = "MLOPS_DATA"
"""The variable of a replica's init container with the `data` of its recipe."""
ASK_FOR_DOCTOR = "Ask your administrator to run `mlops-infra doctor --only folders`."


def is_folder(address: str) -> bool:
    """Whether an address of `--data` is NAME or NAME/PART."""
    return bool(address) and not is_in_s3(address) and not is_stored_input(address)


def is_in_s3(address: str) -> bool:
    return address.startswith("s3://")


def folder_names(data: dict[str, str]) -> list[str]:
    """Returns the names of the folders in the `data` of a recipe."""
    return sorted({address.partition("/")[0] for address in data.values() if is_folder(address)})
