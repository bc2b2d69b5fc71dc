# The enforcer of network policies, and their writer.
groups:
  - name: policies
    rules:
      - alert: NetworkPoliciesNotEnforced
        expr: max by (namespace) (kube_daemonset_status_number_unavailable{namespace="kube-system", daemonset="network-policies"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The enforcer of network policies is down on {{ $value }} nodes"
          description: "Running pods keep their rules. New pods on these nodes accept no connections, and changed policies have no effect there."
          runbook: "`mlops-infra doctor --only policies`"
      - alert: NetworkPolicyWriterDown
        expr: max by (namespace) (kube_deployment_status_replicas_available{namespace="kube-system", deployment="network-policy-writer"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The writer of network policies is down"
          description: "The policies stay as they are. Services and Ingresses that users publish now cannot be reached."
          runbook: "`mlops-infra doctor --only policies`"
