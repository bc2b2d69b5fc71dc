"""Which objects of the API are not ours to delete, although an inventory lists them.

`reason_to_stay` tells it for the plan, and `REMOVE` by the same rules at the moment of deletion.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.core import ApiList, Facts
from mlops_infra.resources.api_apply import FIELD_MANAGER

__all__ = ["ADOPTED", "KEEP", "REMOVE", "content_probes", "is_adopted", "is_applied", "occupants", "reason_to_stay"]

ADOPTED = "mlops-infra/adopted"
"""An annotation on an object that somebody else made: mlops-infra may change it, and never deletes it."""
KEEP = "keep"
"""Its value on an object that is never deleted because of its data."""
_CONTENT = {
    "persistentvolumeclaims": "v1",
    "pods": "v1",
    "deployments": "apps/v1",
    "statefulsets": "apps/v1",
    "daemonsets": "apps/v1",
    "cronjobs": "batch/v1",
    "jobs": "batch/v1",
    "secrets": "v1",
    "configmaps": "v1",
    "services": "v1",
    "ingresses": "networking.k8s.io/v1",
}
"""What keeps a namespace."""
_CONTROLLERS = ("Deployment", "ReplicaSet", "DaemonSet", "Job", "CronJob")
"""What these own does not count: it is being deleted, or its controller counts."""
_GENERATED = (
    "kube-root-ca.crt",
    "ingress-nginx-admission",
    "metallb-webhook-cert",
    "mlops-infra-wildcard",
    "kueue-webhook-server-cert",
)
"""These do not count either: the ConfigMap in every namespace, and certificates that our scripts or add-ons make.
Those of MetalLB and Kueue are empty in their manifests, so the API may record no field of them as ours."""

_VERDICT = (
    '{{define "one"}}{{$made := .metadata.creationTimestamp}}{{$ours := false}}{{$first := false}}'
    '{{range .metadata.managedFields}}{{if eq .manager "' + FIELD_MANAGER + '"}}{{$ours = true}}'
    "{{with .time}}{{if le . $made}}{{$first = true}}{{end}}{{end}}{{end}}{{end}}"
    '{{with .metadata.annotations}}{{if index . "' + ADOPTED + '"}}{{$ours = false}}{{end}}{{end}}'
    '{{if and $ours (or $first (ge $made "@SINCE@"))}}=ours={{else}}=foreign={{end}}{{end}}'
    '{{if eq .kind "List"}}{{range .items}}{{template "one" .}}{{end}}{{else}}{{template "one" .}}{{end}}'
)
_OCCUPANTS = (
    "{{range .items}}{{$counts := not .metadata.deletionTimestamp}}{{range .metadata.ownerReferences}}"
    '{{if eq .kind "' + '" "'.join(_CONTROLLERS) + '"}}{{$counts = false}}{{end}}{{end}}'
    '{{if eq .metadata.name "' + '" "'.join(_GENERATED) + '"}}{{$counts = false}}{{end}}'
    "{{if $counts}} {{.kind}}/{{.metadata.name}}{{end}}{{end}}"
)
_OBSTACLES = '{range .status.conditions[?(@.status=="True")]}{.message}{"\\n"}{end}'
"""Of a namespace: what its deletion waits for."""
REMOVE = f"""\
while IFS= read -r doc; do
  verdict=$(printf '%s' "$doc" | kubectl get -f - --ignore-not-found -o go-template='{_VERDICT}' 2>&1) || {{
    case $verdict in *'no matches for kind'*|*"doesn't have a resource type"*) continue ;; esac
    printf '%s\\n' "$verdict"; exit 1
  }}
  case $verdict in
    *=ours=*) ;;
    *=foreign=*) echo "not deleted, because mlops-infra did not create it, or it may hold data: $doc"; continue ;;
    *) continue ;;
  esac
  case $doc in *'"kind": "Namespace"'*)
    name=${{doc##*'"name": "'}}; name=${{name%%'"'*}}
    left=$(kubectl -n "$name" get {",".join(_CONTENT)} -o go-template='{_OCCUPANTS}' </dev/null)
    [ -z "$left" ] || {{ echo "not deleted, because it contains$left: $doc"; continue; }} ;;
  esac
  printf '%s' "$doc" | kubectl delete -f - --ignore-not-found --timeout=@SECONDS@s ||
    {{ printf '%s' "$doc" | kubectl get -f - -o jsonpath='{_OBSTACLES}'; exit 1; }}
done
"""
"""Deletes the objects on standard input, one a line. @SINCE@: see `reason_to_stay`."""

Item = Mapping[str, Any]


def is_adopted(found: Item) -> bool:
    return bool((found["metadata"].get("annotations") or {}).get(ADOPTED))


def is_applied(found: Item) -> bool:
    """Whether mlops-infra has applied a manifest to this object."""
    return bool(_our_entries(found))


def reason_to_stay(found: Item, since: str) -> str:
    """Why this object is not deleted; empty if it is.

    `since`: when its inventory was created. An inventory is written before its objects, so an older object was there
    before, also if we have applied over it without the annotation. Unless our own apply has created it.
    """
    meta = found["metadata"]
    made = meta.get("creationTimestamp") or since
    is_first = any(entry.get("time") and entry["time"] <= made for entry in _our_entries(found))
    if (meta.get("annotations") or {}).get(ADOPTED) == KEEP:
        return "it may hold data"
    if is_adopted(found) or ("managedFields" in meta and not is_applied(found)):
        return "mlops-infra did not create it"
    return "it was there before" if made < since and not is_first else ""


def content_probes(namespace: str) -> tuple[ApiList, ...]:
    """The probes for `occupants`."""
    inside = f"metadata.namespace={namespace}"
    return tuple(ApiList(resource, api_version=version, fields=inside) for resource, version in _CONTENT.items())


def occupants(namespace: str, facts: Facts, since: str) -> Iterator[str]:
    """The objects of others in a namespace, such as `Deployment loki`."""
    for item in (item for probe in content_probes(namespace) for item in facts.value(probe) or ()):
        meta = item["metadata"]
        is_owned = any(owner["kind"] in _CONTROLLERS for owner in meta.get("ownerReferences") or ())
        counts = meta.get("namespace") == namespace and not is_owned and not meta.get("deletionTimestamp")
        if counts and meta["name"] not in _GENERATED and reason_to_stay(item, since):
            yield f"{item['kind']} {meta['name']}"


def _our_entries(found: Item) -> list[Item]:
    return [entry for entry in found["metadata"].get("managedFields") or () if entry.get("manager") == FIELD_MANAGER]
