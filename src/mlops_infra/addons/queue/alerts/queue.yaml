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
      - alert: MlRunIdle
        # The sidecar names only the runs that have been idle for `ml.idle_gpus`, or for an hour without that setting.
        expr: max by (namespace, person, run) (label_replace(mlops_run_idle_seconds, "namespace", "$1", "team", "(.+)"))
        labels: {severity: warning}
        annotations:
          summary: "The run {{ $labels.run }} of {{ $labels.person }} holds idle GPUs"
          description: "All its GPUs have been idle for {{ $value | humanizeDuration }}, and nobody else can use them."
          runbook: "`mlops logs {{ $labels.run }}` shows what it does; `mlops stop {{ $labels.run }}` saves its files and frees the GPUs."
