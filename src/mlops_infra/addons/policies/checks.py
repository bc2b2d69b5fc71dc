"""The checks of the enforcer, of the writer, and of the policies themselves."""

from __future__ import annotations

from mlops_infra.addons.policies.addon import ADDON, POLICIES
from mlops_infra.addons.policies.objects import ENFORCER, WRITER
from mlops_infra.addons.policies.programs.rules import USERS
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Skipped, Verdict, api_probes
from mlops_infra.doctor.evidence.addons import LAST, deployment_check
from mlops_infra.doctor.evidence.needs import workload_needs
from mlops_infra.doctor.evidence.workloads import NODE_CAUSES, api_objects, daemonset_runs
from mlops_infra.doctor.view import View

__all__ = ["CHECKS"]

_OFF = "network policies are not enforced (`network.policies`), or no node runs ordinary pods"
_REMEDY = "mlops-infra up --only policies"


@Check.named(
    "policies.enforcer",
    Severity.ERROR,
    scope="cluster",
    needs=workload_needs,
    api=api_objects(ENFORCER),
    depends_on=NODE_CAUSES,
)
def _enforcer(view: View, _: str) -> Verdict:
    """Does the enforcer of network policies run on every node? On a node without it running pods keep their rules, but
    new pods accept no connections."""
    if not ADDON.is_installed(view.cluster):
        return Skipped(_OFF)
    return daemonset_runs(view, ENFORCER, "kube-router", container="kube-router", remedy=_REMEDY)


_writer = deployment_check(
    "policies.writer",
    "Does the writer of network policies run?",
    "Without it the policies stay as they are: a Service or an Ingress that users publish cannot be reached.",
    lambda cluster: [WRITER] if ADDON.is_installed(cluster) else [],
    off=_OFF,
)


@Check.named(
    "policies.closed",
    Severity.ERROR,
    scope="cluster",
    api=api_probes(POLICIES),
    depends_on=("policies.writer", "policies.enforcer"),
)
def _closed(view: View, _: str) -> Verdict:
    """Is each namespace of users closed to the others? Its policy `mlops-infra-users` does that."""
    if not ADDON.is_installed(view.cluster):
        return Skipped(_OFF)
    policies = view.api(POLICIES)
    if not isinstance(policies, tuple):
        return NO_API
    closed = {policy["metadata"]["namespace"] for policy in policies if policy["metadata"]["name"] == USERS}
    unprotected = [namespace for namespace in view.cluster.user_namespaces if namespace not in closed]
    if not unprotected:
        return OK
    return Finding(
        f"every pod can connect to the pods in {', '.join(unprotected)}",
        f"no NetworkPolicy {USERS} there",
        "cluster.yaml was changed and not applied, or the API refuses the policy: see `mlops-infra logs policies`",
        _REMEDY,
    )


CHECKS = {LAST: (_enforcer, _writer, _closed)}
