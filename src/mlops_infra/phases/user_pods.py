"""The admission policy of `access.confine_pods`: users' pods stay off closed masters, and get no system priority."""

from __future__ import annotations

import json

from mlops_infra.core import ApiObject, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.resources import ApiObjects

__all__ = ["POLICY", "user_pods_policy"]

_GROUP = "admissionregistration.k8s.io/v1"
POLICY = ApiObject(_GROUP, "ValidatingAdmissionPolicy", "mlops-infra-user-pods")
_SPEC = "!has(object.spec) ? {} : has(object.spec.template) ? object.spec.template.spec : object.spec"
"""The spec of a pod, or of a workload's pods. A Binding has none."""
_RULES = {"": ["pods", "pods/binding"], "apps": ["deployments", "daemonsets", "statefulsets"], "batch": ["jobs"]}


def user_pods_policy(cluster: Cluster) -> Resource:
    """The resource for the policy."""
    setting = cluster.access.confine_pods
    is_wanted = (not cluster.is_adopted if setting is None else setting) and bool(cluster.user_namespaces)
    return ApiObjects("policy for users' pods", _objects(cluster) if is_wanted else (), inventory="user-pods")


def _objects(cluster: Cluster) -> tuple[Manifest, ...]:
    namespaces = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": sorted(cluster.user_namespaces)}
    rules = [
        {"apiGroups": [group], "apiVersions": ["v1"], "resources": resources, "operations": ["CREATE"]}
        for group, resources in _RULES.items()
    ]
    policy = {
        "failurePolicy": "Fail",
        "matchConstraints": {"namespaceSelector": {"matchExpressions": [namespaces]}, "resourceRules": rules},
        "variables": [{"name": "pod", "expression": _SPEC}],
        "validations": [
            {"expression": expression, "message": message, "reason": "Forbidden"}
            for message, expression in _validations(cluster).items()
        ],
    }
    binding = {"policyName": POLICY.name, "validationActions": ["Deny"]}
    return tuple(
        {"apiVersion": _GROUP, "kind": kind, "metadata": {"name": POLICY.name}, "spec": spec}
        for kind, spec in ((POLICY.kind, policy), (f"{POLICY.kind}Binding", binding))
    )


def _validations(cluster: Cluster) -> dict[str, str]:
    """Returns the expressions in CEL that have to hold, by their messages."""
    found = {
        "with a priority class of the system this pod would preempt those of other users: remove priorityClassName": (
            "!has(variables.pod.priorityClassName) || !variables.pod.priorityClassName.startsWith('system-')"
        )
    }
    # A master with other taints is for the pods that tolerate these.
    closed = [master for master in cluster.hosts.masters if CONTROL_PLANE_TAINT in cluster.taints_of(master)]
    if closed:
        names = json.dumps([master.name for master in closed])
        # The scheduler's Binding is judged too, because tolerations can be added later.
        found["this master is not for applications"] = (
            f"!(has(variables.pod.nodeName) && variables.pod.nodeName in {names}) && "
            f"!(has(object.target) && object.target.name in {names})"
        )
        found["this pod tolerates the taint of the masters: name only the taints that it needs"] = (
            "!has(variables.pod.tolerations) || !variables.pod.tolerations.exists(t, "
            f"(!has(t.key) || t.key in ['', '{CONTROL_PLANE_TAINT.key}']) && "
            "(!has(t.effect) || t.effect in ['', 'NoSchedule']))"
        )
    return found
