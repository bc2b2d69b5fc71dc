"""Volumes and their claims."""

from __future__ import annotations

from datetime import timedelta
from shlex import quote

from mlops_infra.common.text import count_of
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Verdict, api_probes, kubectl
from mlops_infra.doctor.evidence.objects import Item, age, name_of, objects_finding, of_objects, pods_of
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View

_UNBOUND = timedelta(minutes=10)


@Check.named(
    "storage.claims",
    Severity.WARNING,
    scope="cluster",
    api=api_probes(OBJECTS),
    depends_on=("storage.provisioner", "node.ready", "api.lb"),
)
def _claims(view: View, _: str) -> Verdict:
    """Are all used volume claims bound? Claims pending for ten minutes that a pod uses. An unused claim may be pending
    on purpose."""
    claims, pods = view.objects(OBJECTS, "PersistentVolumeClaim"), pods_of(view)
    if claims is None or pods is None:
        return NO_API
    # A class may wait for the first pod, so an unused claim is normal.
    used = {
        f"{p.get('metadata', {}).get('namespace', '')}/{(v.get('persistentVolumeClaim') or {}).get('claimName')}"
        for p in pods
        for v in p.get("spec", {}).get("volumes") or ()
        if v.get("persistentVolumeClaim")
    }
    classes = view.objects(OBJECTS, "StorageClass") or ()
    default = any(
        c.get("metadata", {}).get("annotations", {}).get("storageclass.kubernetes.io/is-default-class") == "true"
        for c in classes
    )
    found = {
        name_of(c): f"class {c.get('spec', {}).get('storageClassName') or ('(default)' if default else '(none)')}"
        for c in claims
        if c.get("status", {}).get("phase") == "Pending"
        and name_of(c) in used
        and age(view, c.get("metadata", {}).get("creationTimestamp", "")) > _UNBOUND
    }
    return objects_finding(
        view,
        found,
        {},
        noun="claim",
        brief="{who} is|are not bound, and a pod needs it|them",
        cause="the provisioner of its storage class does not run"
        if default
        else "its storage class does not exist, or it has none and the cluster has no default class",
        remedy="-n {space} describe pvc {name}",
    )


@Check.named("storage.released", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
@of_objects("PersistentVolume")
def _released(view: View, volumes: tuple[Item, ...]) -> Verdict:
    """Are there volumes without a claim? Released volumes, which cannot be claimed again. They still contain their
    data."""
    left = [v["metadata"]["name"] for v in volumes if v.get("status", {}).get("phase") in ("Released", "Failed")]
    if not left:
        return OK
    return Finding(
        f"{count_of(len(left), 'volume')} without a claim: {', '.join(left[:4])}",
        "PersistentVolume: Released",
        "its storage class keeps volumes (reclaimPolicy: Retain), or the provisioner could not delete it",
        kubectl(view.a_master, f"describe pv {quote(left[0])}"),
    )
