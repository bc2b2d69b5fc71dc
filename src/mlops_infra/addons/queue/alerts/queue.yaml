# The queue for Jobs.
groups:
  - name: queue
    rules:
      - alert: MlQueueDown
        expr: max by (namespace) (kube_deployment_status_replicas_available{namespace="kueue-system"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Kueue is down"
          description: "Operators cannot create Jobs, and those that wait do not start."
          runbook: "`mlops-infra doctor --only queue`"
