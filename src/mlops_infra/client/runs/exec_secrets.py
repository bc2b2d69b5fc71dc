"""Keeps `mlops exec` from sending secrets to a notebook, which saves its files where viewers can read them."""

from __future__ import annotations

from collections.abc import Collection

from mlops_infra.client.base.session import Session
from mlops_infra.client.project.secret_leaks import DECLARED, refuse_leaks, secrets_to_find
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.contract.names import job_name_of
from mlops_infra.pod.jobs.variables import texts_of


def refuse_leaks_in_changes(session: Session, id_: str, tree: Tree, changed: Collection[str]) -> None:
    """Raises InfraError if one of these files, which would be sent, holds secrets."""
    variables = dict(session.login.variables)
    declared = []
    # The Secret is deleted with the notebook's Job.
    if secret := session.api("GET", f"secrets/{job_name_of('notebook', id_)}"):
        variables |= texts_of(secret)
        declared = secret["metadata"].get("annotations", {}).get(DECLARED, "").split()
    refuse_leaks(tree, changed, secrets_to_find(variables, declared))
