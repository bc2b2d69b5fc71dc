"""Guards for objects of the API: what `up` must not delete or take over unasked."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.app.scope import Request
from mlops_infra.app.site.context import SiteContext
from mlops_infra.core import API, Change, Facts, Phase, Plan
from mlops_infra.engine.failed_reads import unread_custom_objects, unread_error
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.declaration import Addon
from mlops_infra.phases.addon.registry import addons, having
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.record import GUARD_NAMESPACE
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_inventory import Owned, some
from mlops_infra.resources.api_ownership import ADOPTED

__all__ = ["deletions", "object_findings", "unconfirmed_deletions"]

_WITH_DATA = ("PersistentVolumeClaim", "Namespace", "CustomResourceDefinition")


def deletions(plan: Plan) -> tuple[str, ...]:
    """One line for each object of the API that the plan deletes, such as `Namespace monitoring`."""
    return tuple(title for step in plan.steps for change in step.changes for title in change.deletes)


def unconfirmed_deletions(plan: Plan, confirmed: Plan) -> list[str]:
    """One sentence for each object that the plan deletes although the confirmed plan did not."""
    shown = deletions(confirmed)
    return [f"it would delete {title}" for title in deletions(plan) if title not in shown]


def object_findings(
    context: SiteContext, request: Request, phases: Sequence[Phase], plan: Plan, api: Facts
) -> Iterator[PreflightFinding]:
    """Refuses a plan that deletes data or takes over objects of others, unless the request or cluster.yaml says so."""
    cluster = context.cluster
    changes = {(step.id, change.resource): change for step in plan.steps for change in step.changes}
    own = {addon.name: tuple(addon.findings(cluster, request, plan, api)) for addon in having(GuardsPlans)}
    yield from (one for found in own.values() for one in found)
    for step in (step for phase in phases for step in phase.steps if step.host == API):
        part, taken = step.phase.removesuffix(READY), dict[Owned, None]()
        addon = next((one for one in addons() if one.name == part), None)
        option = addon.loss_option if addon else "allow_data_loss"
        flag = f"--{option.replace('_', '-')}"
        is_allowed = request.allow_data_loss or getattr(request, option) or (addon and addon.is_switched_off(cluster))
        is_refused_already = any(flag in one.remedy for one in own.get(part, ()))
        for resource in step.resources:
            if isinstance(resource, ApiObjects) and (change := changes.get((step.id, resource.id))):
                taken |= dict.fromkeys(resource.foreign(api))
                yield from _unknown_owners(part, resource, api, adopt=request.adopt)
                yield from _other_class(resource, api)
                if not is_allowed and not is_refused_already:
                    yield from _data_loss(cluster, flag, change)
        if taken:
            yield _take_over(part, addon, tuple(taken), adopt=request.adopt)


def _data_loss(cluster: Cluster, option: str, change: Change) -> Iterator[PreflightFinding]:
    with_data = (title for title in change.deletes if title.split()[0] in _WITH_DATA)
    lost = [title for title in with_data if title != f"Namespace {GUARD_NAMESPACE}"]
    if not lost:
        return
    cause = "the settings and versions in cluster.yaml no longer include it"
    if not cluster.storage.claimed and all(title.startswith("PersistentVolumeClaim") for title in lost):
        cause = "`storage.class` is none"
    remedy = f"undo the change of cluster.yaml, or accept the loss: mlops-infra up {option}"
    yield PreflightFinding("", "refuse", f"{', '.join(lost)} would be deleted, with the data", cause, remedy)


def _unknown_owners(part: str, resource: ApiObjects, api: Facts, *, adopt: bool) -> Iterator[PreflightFinding]:
    """New objects of custom types that cannot be read."""
    if failed := unread_custom_objects(api, (owned.probe for owned in resource.added(api))):
        error = unread_error(failed, API)
        brief = f"{error.brief}, so `{part}` might overwrite somebody else's object"
        if adopt:
            # The run may be the repair of the webhook without which they cannot be read.
            yield PreflightFinding("", "warn", brief)
            return
        remedy = "Run again. If it stays unreadable, allow that it is overwritten: mlops-infra up --adopt"
        yield PreflightFinding("", "refuse", brief, min(failed.values()), remedy)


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


def _take_over(part: str, addon: Addon | None, objects: tuple[Owned, ...], *, adopt: bool) -> PreflightFinding:
    names = some([one.title for one in objects])
    is_adoptable = addon and addon.is_adoptable
    if adopt and is_adoptable:
        return PreflightFinding("", "warn", f"`{part}` takes over {names}; mlops-infra never deletes them")
    allow = "mlops-infra up --adopt" if is_adoptable and len(objects) > 3 else "; ".join(_annotations(objects))
    leave = "set `{}: {}`".format(*addon.switch) if addon and addon.switch else "delete them"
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
