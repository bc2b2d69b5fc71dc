"""Permissions that are wider than necessary."""

from __future__ import annotations

from shlex import quote

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, api_probes, kubectl
from mlops_infra.doctor.evidence.objects import Item, of_objects
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View

_EXPECTED_ADMINS = {"cluster-admin", "kubeadm:cluster-admins"}
"""Names of the bindings that Kubernetes and kubeadm make."""

_ACCESS = "mlops-infra-access"
"""The label of what `access kubeconfig` made."""

_PUBLIC = {"system:public-info-viewer"}
"""What all clients may read on every cluster: version and health."""


@Check.named("rbac.anonymous", Severity.ERROR, scope="cluster", api=api_probes(OBJECTS))
@of_objects("ClusterRoleBinding")
def _anonymous(view: View, bindings: tuple[Item, ...]) -> Verdict:
    """Do unauthenticated clients have permissions? Cluster roles bound to system:anonymous or system:unauthenticated,
    except the one for version and health."""
    open_ = {
        b["metadata"]["name"]: str(b.get("roleRef", {}).get("name", ""))
        for b in bindings
        for s in b.get("subjects") or ()
        if s.get("name") in ("system:anonymous", "system:unauthenticated")
        and b.get("roleRef", {}).get("name") not in _PUBLIC
    }
    if not open_:
        return OK
    name = next(iter(open_))
    return Finding(
        f"clients without credentials have the role {', '.join(dict.fromkeys(open_.values()))}",
        "\n".join(f"ClusterRoleBinding {n}: {r} for unauthenticated users" for n, r in open_.items()),
        "it was bound for a test and not removed",
        kubectl(view.a_master, f"delete clusterrolebinding {quote(name)}"),
        is_root_cause=True,
    )


@Check.named("rbac.admins", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
@of_objects("ClusterRoleBinding")
def _admins(view: View, bindings: tuple[Item, ...]) -> Verdict:
    """Who has the role cluster-admin? Bindings to cluster-admin besides those of kubeadm and of `mlops-infra
    access`."""
    found = {
        b["metadata"]["name"]: ", ".join(f"{s.get('kind')} {s.get('name')}" for s in b.get("subjects") or ())
        for b in bindings
        if b.get("roleRef", {}).get("name") == "cluster-admin"
        and b["metadata"]["name"] not in _EXPECTED_ADMINS
        and _ACCESS not in (b["metadata"].get("labels") or {})
    }
    if not found:
        return OK
    return Finding(
        f"cluster-admin is granted by additional bindings: {', '.join(found)}",
        "\n".join(f"ClusterRoleBinding {n}: cluster-admin for {who}" for n, who in found.items()),
        "some programs ask for it; whoever takes over such a pod controls the cluster",
        kubectl(view.a_master, f"describe clusterrolebinding {quote(next(iter(found)))}"),
    )
