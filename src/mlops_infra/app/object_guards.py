"""Guards for objects of the API: what `up` must not delete or take over unasked."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from mlops_infra.addons.catalogue import ADDONS, enabled
from mlops_infra.addons.logging.store import log_loss_findings
from mlops_infra.addons.ml.dump import DUMP_PODS
from mlops_infra.addons.ml.shared import ROOT
from mlops_infra.app.site.context import SiteContext
from mlops_infra.core import API, Change, Facts, Phase, Plan
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import SEAWEEDFS
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_inventory import Owned, some
from mlops_infra.resources.api_ownership import ADOPTED

if TYPE_CHECKING:
    from mlops_infra.app.platform import Request

__all__ = ["deletions", "object_findings"]

_WITH_DATA = ("PersistentVolumeClaim", "Namespace", "CustomResourceDefinition")
_SWITCHES: dict[str, tuple[str, str]] = {
    "network": ("network.cni", "none"),
    "ingress": ("ingress.controller", "none"),
    "metallb": ("metallb.enabled", "false"),
    "monitoring": ("monitoring.enabled", "false"),
    **{addon.name: addon.switch for addon in ADDONS if addon.switch},
}
"""The key and the value that switch a part off, by the name of its phase."""
_ADOPTABLE = ("network", "metallb", "ingress")
"""Parts that are installed from upstream's manifests: the objects that exist are the same program."""


def deletions(plan: Plan) -> tuple[str, ...]:
    """One line for each object of the API that the plan deletes, such as `Namespace monitoring`."""
    return tuple(title for step in plan.steps for change in step.changes for title in change.deletes)


def object_findings(
    context: SiteContext, request: Request, phases: Sequence[Phase], plan: Plan, api: Facts
) -> Iterator[PreflightFinding]:
    """Refuses a plan that deletes data or takes over objects of others, unless the request or cluster.yaml says so."""
    cluster = context.cluster
    changes = {(step.id, change.resource): change for step in plan.steps for change in step.changes}
    yield from (found for addon in enabled(cluster) for found in addon.refusals(cluster, api))
    if ROOT in request.rotate and SEAWEEDFS in cluster.ml_stores:
        cause = "instances of SeaweedFS with different secrets cannot talk to each other"
        yield PreflightFinding("", "refuse", f"{ROOT} cannot be rotated yet", cause, "mlops-infra ml migrate")
    if ROOT in request.rotate and (dump := api.value(DUMP_PODS)) and not dump.get("status", {}).get("readyReplicas"):
        cause = "the pod `dump` is not ready, so the services would keep logins that no longer work"
        yield PreflightFinding("", "refuse", f"{ROOT} cannot be rotated now", cause, "mlops-infra ml status")
    for step in (step for phase in phases for step in phase.steps if step.host == API):
        part, taken = step.phase.removesuffix(READY), dict[Owned, None]()
        # The log store has a refusal and an option of its own.
        is_settled = part == "logging" and (request.allow_log_loss or any(log_loss_findings(cluster, plan, api)))
        for resource in step.resources:
            if isinstance(resource, ApiObjects) and (change := changes.get((step.id, resource.id))):
                taken |= dict.fromkeys(resource.foreign(api))
                yield from _other_class(resource, api)
                if not (request.allow_data_loss or is_settled or _is_switched_off(cluster, part)):
                    yield from _data_loss(cluster, part, change)
        if taken:
            yield _take_over(part, tuple(taken), adopt=request.adopt)


def _is_switched_off(cluster: Cluster, part: str) -> bool:
    """Whether cluster.yaml says so. A section that is merely absent does not."""
    return {
        "ingress": cluster.ingress.controller == "none",
        "metallb": not cluster.metallb.enabled,
        "monitoring": not cluster.monitoring.enabled,
        **{addon.name: not addon.is_on(cluster) and addon.is_explicitly_off(cluster) for addon in ADDONS},
    }.get(part, False)


def _data_loss(cluster: Cluster, part: str, change: Change) -> Iterator[PreflightFinding]:
    lost = [title for title in change.deletes if title.split()[0] in _WITH_DATA]
    if not lost:
        return
    option = "--allow-log-loss" if part == "logging" else "--allow-data-loss"
    cause = "the settings and versions in cluster.yaml no longer include it"
    if not cluster.storage.claimed and all(title.startswith("PersistentVolumeClaim") for title in lost):
        cause = "`storage.class` is none"
    remedy = f"undo the change of cluster.yaml, or accept the loss: mlops-infra up {option}"
    yield PreflightFinding("", "refuse", f"{', '.join(lost)} would be deleted, with the data", cause, remedy)


def _other_class(resource: ApiObjects, api: Facts) -> Iterator[PreflightFinding]:
    """Claims that cannot be applied: the API does not change their storage class."""
    for claim in (one for one in resource.manifests if one["kind"] == "PersistentVolumeClaim"):
        owned, wanted = Owned.of(claim), claim["spec"]["storageClassName"]
        has = ((api.value(owned.probe) or {}).get("spec") or {}).get("storageClassName", wanted)
        if has != wanted and owned not in resource.foreign(api):
            yield PreflightFinding(
                "",
                "refuse",
                f"{owned.title} has the storage class {has}, and `storage.class` is {wanted}",
                "the class of a claim cannot be changed",
                f"set `storage.class: {has}`, or delete the claim with its data: "
                f"kubectl -n {owned.namespace} delete deployment,persistentvolumeclaim {owned.name}",
            )


def _take_over(part: str, objects: tuple[Owned, ...], *, adopt: bool) -> PreflightFinding:
    names = some([one.title for one in objects])
    if adopt and part in _ADOPTABLE:
        return PreflightFinding("", "warn", f"`{part}` takes over {names}; mlops-infra never deletes them")
    allow = "mlops-infra up --adopt" if part in _ADOPTABLE and len(objects) > 3 else "; ".join(_annotations(objects))
    leave = "set `{}: {}`".format(*_SWITCHES[part]) if part in _SWITCHES else "delete them"
    return PreflightFinding(
        "",
        "refuse",
        f"`{part}` would take over {names}",
        "they exist, and mlops-infra did not create them",
        f"{leave}, or allow that they are overwritten (they are never deleted): {allow}",
    )


def _annotations(objects: tuple[Owned, ...]) -> Iterator[str]:
    """The commands that mark these objects as adopted, one for each namespace."""
    for namespace in dict.fromkeys(one.namespace for one in objects):
        names = " ".join(f"{one.kind.lower()}/{one.name}" for one in objects if one.namespace == namespace)
        yield f"kubectl {f'-n {namespace} ' if namespace else ''}annotate {names} {ADOPTED}=true"
