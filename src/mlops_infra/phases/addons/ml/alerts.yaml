# The ML services. cnpg_* are the metrics of CloudNativePG's instances.
groups:
  - name: ml
    rules:
      - alert: MlDatabaseDown
        expr: |
          count by (namespace) (kube_pod_info{namespace="mlops-ml", pod=~"postgres-[0-9]+"})
            unless count by (namespace) (cnpg_pg_replication_in_recovery{namespace="mlops-ml"} == 0)
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "PostgreSQL of the ML services has no primary"
          description: "MLflow, the registry and the object store do not work."
          runbook: "`mlops-infra doctor --only ml`"
      - alert: MlDatabaseDegraded
        expr: |
          max by (namespace) (cnpg_pg_replication_streaming_replicas{namespace="mlops-ml"})
            < count by (namespace) (kube_persistentvolumeclaim_info{namespace="mlops-ml", persistentvolumeclaim=~"postgres-[0-9]+"}) - 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL of the ML services has lost a replica"
          description: "Without any replica it takes no writes."
          runbook: "`mlops-infra ml status`. If its node is lost for good: `mlops-infra workers remove NODE`, and add another."
      - alert: MlCopiesMissing
        expr: |
          sum by (namespace, node) (SeaweedFS_master_replica_placement_mismatch
            and on (pod) SeaweedFS_master_is_leader == 1) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "objects of the ML services have only one copy"
          description: "The repair, which runs every ten minutes, has found no node with space for a second one."
          runbook: "`mlops-infra ml status`"
      - alert: MlObjectStoreFilling
        expr: |
          sum by (namespace, node) (SeaweedFS_volumeServer_resource{type="avail"})
            / sum by (namespace, node) (SeaweedFS_volumeServer_resource{type=~"avail|used"}) < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the object store on {{ $labels.node }} runs out of space"
          description: "Less than 15% of its disk is free."
          runbook: "`mlops-infra ml status`. docs/how-to/ml.md tells how to delete old runs and images."
      - alert: MlServiceDown
        expr: |
          max by (namespace, service) (label_replace(
            kube_deployment_status_replicas_available{namespace="mlops-ml", deployment=~"mlflow|registry"},
            "service", "$1", "deployment", "(.*)")) == 0
          or max by (namespace, service) (label_replace(
            kube_statefulset_status_replicas_ready{namespace="mlops-ml"} * 2 < kube_statefulset_replicas{namespace="mlops-ml"},
            "service", "$1", "statefulset", "(.*)"))
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "the ML service {{ $labels.service }} is down"
          description: "It has no ready pod, or no majority of them."
          runbook: "`mlops-infra doctor --only ml`"
