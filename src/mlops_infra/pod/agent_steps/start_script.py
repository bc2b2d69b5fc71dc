"""The shell script that gives a program its folder and its variables."""

from __future__ import annotations

import shlex

from mlops_infra.pod.common.environment import CODE, CONTROL, ENVIRONMENT
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.install.dvc import configure_dvc
from mlops_infra.pod.install.git_answers import answer_for_git
from mlops_infra.pod.install.inner_client import ACTIVATION
from mlops_infra.pod.install.installation import Installed
from mlops_infra.pod.install.mlflow_runs import hook_image


def start_script(order: Order, job: Job, installed: Installed | None, first_address: str, *, is_new: bool) -> str:
    """Returns the script that the program's container reads before it starts the program."""
    recipe = order.recipe
    group = {
        "MASTER_ADDR": first_address,
        "MASTER_PORT": 29500,
        "NODE_RANK": job.rank,
        "NNODES": job.size,
    }
    values = {"PET_NPROC_PER_NODE": recipe.gpus or 1, **{f"PET_{key}": group[key] for key in group}}
    if job.size > 1:
        values |= {**group, "RANK": job.rank, "WORLD_SIZE": job.size}
        # With this variable Lightning starts no processes for the other GPUs.
        if recipe.gpus <= 1:
            values["LOCAL_RANK"] = 0
    # MLflow would fail a second process that logs another value for a parameter.
    if recipe.is_continued and is_new and job.rank == "0":
        values["MLFLOW_RUN_ID"] = order.identity.run
    lines = [f"cd {shlex.quote(str(CODE / recipe.folder))}", "umask 002", *configure_dvc(recipe.folder)]
    if recipe.image and "MLFLOW_RUN_ID" in values:
        lines += hook_image(CONTROL, order.identity.run, order.identity.experiment_id)
    if "SHELL" not in recipe.env:
        # For a notebook's terminals.
        lines.append('export SHELL="$(command -v bash || command -v sh)"')
    if installed:
        values |= installed.variables
        lines.append(f'export PATH="{ENVIRONMENT}/bin:$PATH"')
    if recipe.client:
        lines += ACTIVATION
    if installed:
        lines += answer_for_git(recipe.tags)
    own = {name: value for name, value in values.items() if name not in recipe.env}
    return "\n".join([*lines, *(f"export {name}={shlex.quote(str(value))}" for name, value in own.items())])
