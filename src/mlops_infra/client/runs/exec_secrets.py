"""Keeps `mlops exec` from sending secrets to a notebook, which saves its files where viewers can read them."""

from __future__ import annotations

from base64 import b64decode

from mlops_infra.client.base.session import Session
from mlops_infra.client.project.secret_leaks import DECLARED, refuse_leaks, secrets_to_find
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.runs.exec_sync import Record, version_of
from mlops_infra.pod.contract.names import job_name_of


def refuse_leaks_in_changes(session: Session, id_: str, tree: Tree, record: Record) -> None:
    """Raises InfraError if a file that would be sent holds secrets. Without changes it asks the platform nothing."""
    names = (name for name in tree.files if not name.startswith(f"{record.outputs}/") and name not in record.env_files)
    changed = [name for name in names if version_of(tree.files, name) != record.common.get(name)]
    if not changed:
        return
    variables = dict(session.login.variables)
    declared = []
    # The Secret is deleted with the notebook's Job.
    if secret := session.api("GET", f"secrets/{job_name_of('notebook', id_)}"):
        variables |= {name: b64decode(value).decode() for name, value in secret.get("data", {}).items()}
        declared = secret["metadata"].get("annotations", {}).get(DECLARED, "").split()
    refuse_leaks(tree, changed, secrets_to_find(variables, declared))
