"""Which runs a node keeper may write to. Each new run of `mlops` has a proof, and other runs have no keeper.

Only the runs that release 0.5 or an earlier one has started need none. MLflow refuses to create further such runs.
"""

import hmac
import json

from mlops_infra.addons.ml.programs.server.sizes import Sql
from mlops_infra.pod.common.tracking import PROOF_TAG
from mlops_infra.pod.contract.jobs import PARENT_TAG, SCHEDULE_TAG

CREATE_ROUTE = "/api/2.0/mlflow/runs/create"
_KIND_TAG = "mlops.kind"
"""Each release gives it to the runs that it starts, and not to those that a program creates."""


def is_proved(sql: Sql, run: str, proof: str) -> bool:
    """Whether this is the run's proof, or the run is of `mlops` and has none.

    A request that needs no proof names no run. MLflow's store would not find a team's run here.
    """
    if not run:
        return True
    statement = "SELECT key, value FROM tags WHERE run_uuid = :run AND key IN (:proof, :kind)"
    tags = dict(sql(statement, run=run, proof=PROOF_TAG, kind=_KIND_TAG))
    if PROOF_TAG in tags:
        return hmac.compare_digest(str(tags[PROOF_TAG]).encode(), proof.encode())
    return _KIND_TAG in tags


def starts_unproved_run(body: bytes) -> bool:
    """Whether a request for CREATE_ROUTE is that of an earlier `mlops` which begins new work.

    A sweep or a chain from before the upgrade may finish, and a schedule goes on until `up` has renewed it.
    """
    try:
        keys = {tag["key"] for tag in json.loads(body)["tags"]}
    except (ValueError, LookupError, TypeError, RecursionError):
        return False
    return _KIND_TAG in keys and not keys & {PROOF_TAG, PARENT_TAG, SCHEDULE_TAG}
