"""Whether a team's guaranteed GPUs hold a new version, because served models never borrow any."""

from __future__ import annotations

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.submit import Submission
from mlops_infra.client.serving.serving_objects import Serving
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import quantity
from mlops_infra.kube.pod import Pod
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.sleep import sleep_after
from mlops_infra.pod.routing.situation import fewest_replicas

USE_REPLACE = "Add --replace, which stops the old version first"


def refuse_borrowing(submission: Submission, serving: Serving, running: Json | None) -> None:
    """Raises InfraError if the replicas, and one more during a release, exceed the team's guaranteed GPUs."""
    new_gpus = submission.recipe.gpus
    if not new_gpus:
        return
    resource = submission.gpus.resource
    key = f"requests.{resource}"
    quota = submission.session.api("GET", "resourcequotas/guaranteed-gpus")
    if not quota or key not in quota["status"].get("used", {}):
        return
    guaranteed, served = (int(quantity(quota["status"][part][key])) for part in ("hard", "used"))
    served = max(served - _gpus_that_give_way(submission.session, resource, serving.name), 0)
    old_gpus = int(Pod(running["spec"]["template"]).requests(resource)) if running else 0
    old_replicas = running["status"].get("replicas", 0) if running else 0
    left = max(guaranteed - served + old_gpus * old_replicas, 0)
    if running and sleep_after(running["spec"]["template"]):
        old_replicas = old_replicas or fewest_replicas(running)  # The release wakes it.
    needed = new_gpus * serving.replicas
    cause = "Served models never borrow GPUs."
    remedy = "Use fewer --replicas, or first stop another endpoint or let it sleep: mlops stop NAME, --sleep-after"
    if needed <= left and not serving.replaces:
        # The first new replica starts beside all old ones, and the last beside one.
        needed = max(old_gpus * old_replicas + new_gpus, new_gpus * old_replicas + old_gpus)
        cause = f"{cause} A new version starts before the old one ends."
        remedy = f"{USE_REPLACE}."
    if needed > left:
        brief = f"This needs {needed} of the team's {guaranteed} guaranteed GPUs, and its other models leave {left}"
        raise InfraError(brief, cause=cause, remedy=remedy)


def _gpus_that_give_way(session: Session, resource: str, endpoint: str) -> int:
    """Returns those of replicas that are ending, and of other endpoints that may sleep. The quota counts both."""
    gpus = 0
    for pod in session.items("pods", ENDPOINT):
        may_sleep = sleep_after(pod) and pod["metadata"]["labels"][ENDPOINT] != endpoint
        has_ended = pod["status"].get("phase") in ("Succeeded", "Failed")
        if ("deletionTimestamp" in pod["metadata"] or may_sleep) and not has_ended:
            gpus += int(Pod(pod).requests(resource))
    return gpus
