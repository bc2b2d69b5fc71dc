"""Applies manifests with the kubectl of a master: server-side, namespaces and CRDs first."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from mlops_infra.core import Shell, scaled
from mlops_infra.resources.text import quote

__all__ = ["APPLY", "FIELD_MANAGER", "KUBECTL", "LONGEST", "OWN_SERVER", "apply_actions", "remove_entries", "serves"]

FIELD_MANAGER = "mlops-infra"

OWN_SERVER = (
    "server=$(sed -n 's/.*kube-apiserver.advertise-address.endpoint: *//p' "
    "/etc/kubernetes/manifests/kube-apiserver.yaml 2>/dev/null | head -n 1)\n"
)
"""The API server of this master, from the annotation that kubeadm writes: it needs no load balancer."""
KUBECTL = "kubectl --kubeconfig={} ${{server:+--server=https://$server}}"
"""Used after OWN_SERVER; `{}` is the quoted path of the kubeconfig."""

APPLY = f"apply --server-side --field-manager={FIELD_MANAGER} --force-conflicts --validate=false"
"""A server-side apply refuses unknown fields anyway. Validation reads OpenAPI documents: half of kubectl's work."""
_PATIENCE = 60
LONGEST = _PATIENCE * 6
"""Seconds that waiting for the API server can take: each query may take five."""
# After a power cut the API server responds before etcd has a leader, and an apply fails for a few seconds.
_SERVES = """\
tries=0
until {kubectl} --request-timeout={each}s get --raw=/readyz >/dev/null 2>&1; do
  tries=$((tries + 1)); [ "$tries" -lt {patience} ] || break
  sleep 1
done
"""

# An API server that is ready can still fail requests for seconds: etcd elects a leader, a webhook restarts, a disk is
# slow. The manifests may contain Secrets, so they stay in memory.
_TWICE = """\
manifests=$(cat)
apply() {{ printf '%s\\n' "$manifests" | {apply} -f -; }}
apply || {{ sleep 10; apply; }}
"""


def serves(kubectl: str = "kubectl") -> str:
    """Waits until the API server is ready, at most LONGEST seconds."""
    return _SERVES.format(kubectl=kubectl, each=scaled(5), patience=scaled(_PATIENCE))


def apply_actions(
    title: str, manifests: tuple[Mapping[str, Any], ...], kubeconfig: str, deadline: int
) -> tuple[Shell, ...]:
    """One apply for namespaces and CRDs, then one for all other objects. Manifests are sent on standard input.

    Services with fixed node ports come first: Kubernetes could give such a port to a Service before them.
    """
    first = tuple(m for m in manifests if m["kind"] in {"Namespace", "CustomResourceDefinition"})
    rest = tuple(sorted((m for m in manifests if m not in first), key=lambda m: not _has_node_port(m)))
    kubectl = KUBECTL.format(quote(kubeconfig))
    apply = OWN_SERVER + serves(kubectl) + _TWICE.format(apply=f"{kubectl} {APPLY}")
    actions, longest = [], deadline + LONGEST
    if first:
        crds = " ".join(quote(f"crd/{m['metadata']['name']}") for m in first if m["kind"] != "Namespace")
        wait = f"{kubectl} wait --for=condition=Established --timeout={scaled(deadline)}s {crds}\n" if crds else ""
        actions.append(Shell(f"apply namespaces and types of {title}", apply + wait, longest, _listed(first)))
    if rest:
        actions.append(Shell(f"apply {title}", apply, longest, _listed(rest)))
    return tuple(actions)


def remove_entries(manifest: Mapping[str, Any], keys: tuple[str, ...], kubeconfig: str) -> Shell:
    """Removes entries of `data`. An apply removes only those that it once wrote itself."""
    name, inside = manifest["metadata"]["name"], manifest["metadata"].get("namespace", "default")
    script = (
        f"{OWN_SERVER}{KUBECTL.format(quote(kubeconfig))} -n {quote(inside)} patch {quote(manifest['kind'].lower())} "
    )
    script += f"{quote(name)} --type=merge --patch-file=/dev/stdin\n"
    patch = json.dumps({"data": dict.fromkeys(keys)}).encode()
    return Shell(f"remove {len(keys)} undeclared entries of {manifest['kind']} {name}", script, 60, patch)


def _has_node_port(manifest: Mapping[str, Any]) -> bool:
    return manifest["kind"] == "Service" and any("nodePort" in port for port in manifest["spec"].get("ports") or ())


def _listed(manifests: tuple[Mapping[str, Any], ...]) -> bytes:
    # A stream of JSON documents, which `kubectl -f -` reads.
    return b"".join(json.dumps(_with_a_field(m), default=_plain).encode() + b"\n" for m in manifests)


def _with_a_field(manifest: Mapping[str, Any]) -> Mapping[str, Any]:
    """The API records who applied each field. An object with only a name would look like that of somebody else."""
    meta = manifest["metadata"]
    content = (value for key, value in manifest.items() if key not in {"apiVersion", "kind", "metadata"})
    if any(content) or meta.get("labels") or meta.get("annotations"):
        return manifest
    return {**manifest, "metadata": {**meta, "annotations": {f"{FIELD_MANAGER}/applied": "true"}}}


def _plain(value: object) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    return str(value)
