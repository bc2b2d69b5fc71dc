"""Metrics that can be read without a login, and addresses that users can take over."""

from __future__ import annotations

from mlops_infra.core import Absent
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Skipped, Verdict, api_probes, on_host
from mlops_infra.doctor.evidence.masters import master_lines
from mlops_infra.doctor.probes import NO_EXTERNAL_IPS, control_plane_of_masters
from mlops_infra.doctor.view import View

_PLUGIN = "DenyServiceExternalIPs"

_POLICY = """\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: deny-service-external-ips
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [\\"\\"]
      apiVersions: [v1]
      operations: [CREATE, UPDATE]
      resources: [services]
  validations:
  - expression: object.spec.?externalIPs.orValue([])
      .all(ip, oldObject != null && ip in oldObject.spec.?externalIPs.orValue([]))
    message: new externalIPs are not allowed
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: deny-service-external-ips
spec:
  policyName: deny-service-external-ips
  validationActions: [Deny]
"""
"""Does what the admission plugin does (existing addresses may stay), without a restart of the API servers. For use in
double quotes of sh. Kubernetes 1.30 and later."""


@Check.named("exposure.metrics", Severity.WARNING, scope="cluster", advice=True)
def _exposure(view: View, _: str) -> Verdict:
    """Who can read the control plane's metrics? Monitoring needs these ports, which the CIS benchmark wants closed
    (1.3.7, 1.4.2)."""
    if not view.cluster.security.expose_metrics or view.cluster.security.has_firewall:
        return OK
    return Finding(
        "the control plane's metrics are readable from the nodes' network (ports 2381, 10257, 10259)",
        "",
        "Prometheus reads them; etcd's metrics are not encrypted",
        "in cluster.yaml remove `security.firewall: false`, or set `security.expose_metrics: false`",
    )


@Check.named(
    "exposure.externalips",
    Severity.WARNING,
    scope="cluster",
    needs=control_plane_of_masters,
    api=api_probes(NO_EXTERNAL_IPS),
    advice=True,
)
def _external_ips(view: View, _: str) -> Verdict:
    """Can Services take over any address? All nodes send traffic for the `externalIPs` of a Service to its pods,
    whoever the address belongs to. New clusters deny them with the admission plugin DenyServiceExternalIPs; for older
    ones the remedy installs an admission policy. Services that already have `externalIPs` keep them; svc.externalips
    reports the dangerous ones."""
    if _PLUGIN in view.cluster.kubeadm.api_server_args.get("disable-admission-plugins", ""):
        return Skipped(f"cluster.yaml disables {_PLUGIN}")
    policy = view.api(NO_EXTERNAL_IPS)
    flags = {m.name: (master_lines(view, m.name) or {}).get("flag", ()) for m in view.cluster.hosts.masters}
    without = [name for name, lines in flags.items() if lines and not any(_PLUGIN in line for line in lines)]
    if policy is None or not any(flags.values()):
        return NO_API
    if not without or not isinstance(policy, Absent):
        return OK
    script = _POLICY.replace("\n", "\\n")
    return Finding(
        "users who may create Services can take over any address, also the API's (CVE-2020-8554)",
        f"kube-apiserver on {', '.join(without)}: no admission plugin {_PLUGIN}",
        "the cluster was created without this plugin; an admission policy does the same without a restart",
        on_host(view.a_master, f'printf "{script}" | kubectl --kubeconfig /etc/kubernetes/admin.conf apply -f -'),
    )
