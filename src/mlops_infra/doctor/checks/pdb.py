"""Pod disruption budgets."""

from __future__ import annotations

from dataclasses import replace

from mlops_infra.doctor.check import Check, Finding, Severity, Verdict, api_probes
from mlops_infra.doctor.evidence.addons import self_checked
from mlops_infra.doctor.evidence.objects import Item, objects_finding, of_objects, pods_of
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Budget, Pod
from mlops_infra.phases.lifecycle.outage import only_node


@Check.named("pdb.blocked", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS))
@of_objects("PodDisruptionBudget")
def _blocked(view: View, budgets: tuple[Item, ...]) -> Verdict:
    """Can nodes be drained? Disruption budgets that allow no eviction although all pods are healthy. Operators such as
    CloudNativePG and Longhorn open theirs after the cordon; any other makes a drain fail at its time limit."""
    found = {}
    for budget in map(Budget, budgets):
        # While a pod is down its budget rightly allows no other disruption; checks of pods report that pod.
        if not budget.expected or budget.healthy < budget.expected or budget.allowed:
            continue
        if budget.full_name in self_checked(view.cluster):
            continue
        pods = (pod for pod in map(Pod, pods_of(view) or ()) if pod.kind and budget.covers(pod))
        owners = ", ".join(dict.fromkeys(f"{pod.kind} {pod.owner}" for pod in pods))
        whose = f" of {owners}" if owners else ""
        found[budget.full_name] = f"{budget.expected} pods{whose}, all healthy, no disruption allowed"
    return objects_finding(
        view,
        found,
        {},
        noun="disruption budget",
        brief="{who} allows|allow no eviction now: a drain waits until that changes",
        cause="minAvailable equals the number of pods, or maxUnavailable is 0; an operator may open its budget when "
        "the node is cordoned",
        remedy="-n {space} describe pdb {name}",
        is_root_cause=True,
    )


@Check.named("pdb.overlap", Severity.ERROR, scope="cluster", api=api_probes(OBJECTS))
@of_objects("PodDisruptionBudget")
def _overlap(view: View, budgets: tuple[Item, ...]) -> Verdict:
    """Does each pod have at most one disruption budget? The API refuses to evict a pod that several budgets select,
    whatever they allow: its node cannot be drained."""
    by_namespace: dict[str, list[Budget]] = {}
    for budget in map(Budget, budgets):
        by_namespace.setdefault(budget.namespace, []).append(budget)
    found = {}
    for pod in map(Pod, pods_of(view) or ()):
        # The API asks no budget about a pod that is pending, has ended or is being deleted.
        if pod.is_movable and pod.status.get("phase") == "Running" and not pod.metadata.get("deletionTimestamp"):
            names = [budget.name for budget in by_namespace.get(pod.namespace, ()) if budget.covers(pod)]
            if len(names) > 1:
                found[pod.full_name] = ", ".join(names)
    verdict = objects_finding(
        view,
        found,
        {},
        brief="{who} has|have more than one disruption budget, and can never be evicted",
        cause="the selectors of these budgets overlap, and the API refuses the eviction of such a pod",
        remedy="-n {space} describe pdb",
        is_root_cause=True,
    )
    # The pods of the only node are deleted, not evicted.
    if isinstance(verdict, Finding) and only_node(view.cluster):
        return replace(verdict, severity=Severity.WARNING)
    return verdict
