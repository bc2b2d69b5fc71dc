"""Pod disruption budgets."""

from __future__ import annotations

from mlops_infra.doctor.check import Check, Severity, Verdict, api_probes
from mlops_infra.doctor.evidence.objects import Item, objects_finding, of_objects, pods_of
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Budget, Pod

__all__ = ["BLOCKED"]


@of_objects("PodDisruptionBudget")
def _blocked(view: View, budgets: tuple[Item, ...]) -> Verdict:
    found = {}
    for budget in map(Budget, budgets):
        # While a pod is down its budget rightly allows no other disruption; checks of pods report that pod.
        if not budget.expected or budget.healthy < budget.expected or budget.allowed:
            continue
        # Ours, of a controller that cluster.yaml wants once: `drain` knows.
        if budget.full_name == "ingress-nginx/ingress-nginx-controller" and view.cluster.ingress.replicas == 1:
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
        brief="{who} allows|allow no eviction: `kubectl drain` never finishes",
        cause="minAvailable equals the number of pods, or maxUnavailable is 0",
        remedy="-n {space} describe pdb {name}",
        is_root_cause=True,
    )


BLOCKED = Check(
    "pdb.blocked",
    "Can nodes be drained?",
    Severity.WARNING,
    _blocked,
    "Disruption budgets that allow no eviction although all pods are healthy: draining a node never finishes.",
    scope="cluster",
    api=api_probes(OBJECTS),
)
