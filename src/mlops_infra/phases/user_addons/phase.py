"""The phases `addons`, which uninstalls, and `addons/NAME` for each add-on of the user."""

from __future__ import annotations

import hashlib
import hmac
import json
from collections.abc import Iterator, Mapping

from mlops_infra.core import API, Phase, Resource, Shell, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.addon.shared import addon_phase
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.passes.waits import READY
from mlops_infra.phases.user_addons.helm import install_helm
from mlops_infra.phases.user_addons.objects import WITH_DATA, Lookup, plurals_in
from mlops_infra.phases.user_addons.removal import Removed
from mlops_infra.phases.user_addons.resources import DIGEST, Broken, HelmRelease, Manifests
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_inventory import Owned
from mlops_infra.resources.api_ownership import ADOPTED, KEEP

__all__ = ["NAME", "with_user_addons"]

NAME = "addons"


def with_user_addons(cluster: Cluster, context: PhaseContext, phases: tuple[Phase, ...]) -> tuple[Phase, ...]:
    """They follow the platform's own parts, but not the waits for these: an add-on may bring their storage or network.

    Nothing of the platform needs them, so a failure stops only the add-ons that name it in `needs`.
    """
    if context.addons is None:
        return phases
    at = next((n for n, phase in enumerate(phases) if phase.name.endswith(READY)), len(phases))
    own = [step for phase in phases[:at] for step in phase.steps if step.host == API]
    # Its webhook refuses every Ingress until it runs.
    ingress = {StepId(f"ingress{READY}", API)} & {
        s.id for p in phases for s in p.steps if cluster.network.cni != "none"
    }
    first = {"ready", *(addon.name for addon in addons() if addon.serves_workloads)}
    after = frozenset(ingress | {step.id for step in own if step.phase in first})
    helm = install_helm(cluster, context)
    owners = {
        Owned.of(one).identity: "the platform"
        for resource in (r for step in own for r in step.resources if isinstance(r, ApiObjects))
        for one in resource.manifests
    }
    made = [
        addon_phase(cluster, context, name=NAME, title="Removed add-ons", resources=(Removed(cluster.addons, helm),))
    ]
    for prepared, resource in zip(context.addons, _resources(context, owners, helm), strict=True):
        addon = prepared.declared
        needs = frozenset(StepId(f"{NAME}/{name}", API) for name in addon.needs)
        made.append(
            addon_phase(
                cluster, context, name=f"{NAME}/{addon.name}", title=f"Add-on {addon.name}", resources=(resource,),
                needs=needs, after=after | {StepId(NAME, API)},
            )
        )  # fmt: skip
    return *phases[:at], *made, *phases[at:]


def _resources(context: PhaseContext, owners: dict[tuple[str, ...], str], helm: Shell) -> Iterator[Resource]:
    """`owners`: of the objects so far. Two owners of one object would overwrite each other in every run."""
    plurals = plurals_in(one for prepared in context.addons or () for one in prepared.objects)
    for prepared in context.addons or ():
        addon, problem = prepared.declared, prepared.problem
        hooks = tuple(one for one in prepared.objects if prepared.chart and "helm.sh/hook" in _annotations(one))
        objects = tuple(one for one in prepared.objects if one not in hooks)
        # Helm installs the definitions in crds/ only where they are missing, so several charts may bring one.
        for owned in (Owned.of(o) for o in objects if not prepared.chart or o["kind"] != "CustomResourceDefinition"):
            if owned.identity in owners:
                problem = problem or f"{owned.title} belongs to {owners[owned.identity]} already; remove it here"
            owners.setdefault(owned.identity, f"the add-on {addon.name}")
        if problem:
            yield Broken(addon, problem)
        elif prepared.chart:
            yield HelmRelease(addon, prepared.chart, Lookup(objects, plurals), hooks, helm)
        else:
            yield Manifests(addon, Lookup(tuple(_marked(one, context) for one in objects), plurals))


def _annotations(one: Manifest) -> Mapping[str, str]:
    return dict(one["metadata"].get("annotations") or {})


def _marked(one: Manifest, context: PhaseContext) -> Manifest:
    # With a key for Secrets: their annotations are shown to people who must not guess their content.
    key = context.stats_password.reveal().encode() if one["kind"] == "Secret" else b""
    marks = {DIGEST: hmac.new(key, json.dumps(one, sort_keys=True).encode(), hashlib.sha256).hexdigest()[:16]}
    marks |= {ADOPTED: KEEP} if one["kind"] in WITH_DATA else {}
    return {**one, "metadata": {**one["metadata"], "annotations": {**_annotations(one), **marks}}}
