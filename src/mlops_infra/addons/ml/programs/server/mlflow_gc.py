"""Has MLflow delete exactly these records, with their files.

The command `mlflow gc` cannot do that: it takes an empty list of ids for all that is in the bin.
"""

import os
import sys
from collections.abc import Sequence
from contextlib import nullcontext

from mlops_infra.addons.ml.programs.server.recycle_bin import EXPERIMENTS, KINDS, MODELS, RUNS, Record


def delete_for_good(records: Sequence[Record], *, has_workspaces: bool) -> None:
    """Exits if MLflow fails, also because somebody has just restored one of them."""
    if not records:
        return
    os.environ.update(
        MLFLOW_TRACKING_URI="http://localhost:5000",
        MLFLOW_TRACKING_USERNAME="admin",
        MLFLOW_TRACKING_PASSWORD=os.environ["MLFLOW_AUTH_ADMIN_PASSWORD"],
        MLFLOW_ENABLE_WORKSPACES=str(has_workspaces),
    )
    from mlflow.cli import _gc_tracking_resources
    from mlflow.exceptions import MlflowException
    from mlflow.tracking import _get_store
    from mlflow.utils.workspace_context import WorkspaceContext

    store = _get_store(os.environ["MLFLOW_BACKEND_STORE_URI"])
    for workspace in sorted({record.workspace for record in records}):
        own = [record for record in records if record.workspace == workspace]
        ids = {kind: [record.id for record in own if record.kind == kind] for kind in KINDS}
        try:
            with WorkspaceContext(workspace) if has_workspaces else nullcontext():
                _gc_tracking_resources(
                    backend_store=store,
                    run_ids=ids[RUNS],
                    experiment_ids=ids[EXPERIMENTS],
                    logged_model_ids=ids[MODELS],
                    older_than=None,
                    time_delta=0,
                    skip_experiments=not ids[EXPERIMENTS],
                    skip_logged_models=False,
                )
        except MlflowException as error:
            sys.exit(f"MLflow has stopped deleting in the workspace {workspace}: {error}")
