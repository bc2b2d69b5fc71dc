"""Whether a namespace's resource quotas admit one more pod."""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal

from mlops_infra.core import ApiList
from mlops_infra.kube.objects import Object, all_hold, quantity
from mlops_infra.kube.pod import Pod

__all__ = ["QUOTAS", "exceeded_quota"]

QUOTAS = ApiList("resourcequotas", api_version="v1")


def exceeded_quota(pod: Pod, quotas: Iterable[Object]) -> str:
    """Returns the name of a quota that would refuse a copy of this pod of a Deployment, or nothing."""
    for quota in quotas:
        if quota.namespace != pod.namespace or not _is_in_scope(pod, quota):
            continue
        used = quota.status.get("used", {})
        for key, most in quota.status.get("hard", {}).items():
            amount = _charge(pod, key)
            if amount and quantity(used.get(key, 0)) + amount > quantity(most):
                return quota.name
    return ""


def _is_in_scope(pod: Pod, quota: Object) -> bool:
    scopes = {"NotTerminating": "", "NotBestEffort" if pod.requested else "BestEffort": ""}
    if priority := pod.spec.get("priorityClassName"):
        scopes["PriorityClass"] = priority
    rules = [
        {**rule, "key": rule["scopeName"]} for rule in quota.spec.get("scopeSelector", {}).get("matchExpressions", ())
    ]
    return all(name in scopes for name in quota.spec.get("scopes", ())) and all_hold(rules, scopes)


def _charge(pod: Pod, key: str) -> Decimal:
    if key in ("pods", "count/pods"):
        return Decimal(1)
    if key.startswith("limits."):
        limits = (container.get("resources", {}).get("limits", {}) for container in pod.spec["containers"])
        return sum((quantity(limit.get(key.removeprefix("limits."), 0)) for limit in limits), Decimal(0))
    return pod.requests(key.removeprefix("requests."))
