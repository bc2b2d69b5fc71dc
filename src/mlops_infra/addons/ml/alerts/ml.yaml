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
          description: "MLflow does not work. With SeaweedFS, neither do the registry and S3."
          runbook: "`mlops-infra doctor --only ml`"
      - alert: MlDatabaseDegraded
        expr: |
          max by (namespace) (cnpg_pg_replication_streaming_replicas{namespace="mlops-ml"})
            < count by (namespace) (kube_persistentvolumeclaim_info{namespace="mlops-ml", persistentvolumeclaim=~"postgres-[0-9]+"}) - 1
            unless on (namespace) (workload:pods_on_dead_hosts:count{created_by_name="postgres"}
              and on (namespace) cnpg_pg_replication_streaming_replicas > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL of the ML services has lost a replica"
          description: "Without any replica it takes no writes."
          runbook: "`mlops-infra ml status`. If its node is lost for good: `mlops-infra workers remove NODE`, and add another."
      - alert: MlCopiesMissing
        expr: |
          (sum by (namespace, node) (SeaweedFS_master_replica_placement_mismatch
            and on (pod) SeaweedFS_master_is_leader == 1) > 0
          or max by (namespace, node) ({__name__=~"(garage_)?block_resync_errored_blocks", namespace="mlops-ml"}) > 0
          or max by (namespace, node) ({__name__=~"(garage_)?cluster_healthy", namespace="mlops-ml"}) == 0)
          unless on (namespace) workload:pods_on_dead_hosts:count{created_by_kind="StatefulSet"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "objects of the ML services lack a copy"
          description: "An instance of the object store is down, or cannot store its part."
          runbook: "`mlops-infra ml status`"
      - alert: MlObjectStoreFilling
        # As for its reserves, a disk counts as at most 400 GiB.
        expr: |
          sum by (namespace, node) (SeaweedFS_volumeServer_resource{type="avail"})
            / clamp_max(sum by (namespace, node) (SeaweedFS_volumeServer_resource{type=~"avail|used"}), 400 * 2^30) < 0.3
          or min by (namespace, node) (
            garage_local_disk_avail{namespace="mlops-ml"} / clamp_max(garage_local_disk_total, 400 * 2^30)) < 0.3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the object store on {{ $labels.node }} runs out of space"
          description: "Its disk is near the reserve, at which Garage refuses uploads. The kubelet evicts pods later."
          runbook: "`mlops-infra doctor` names what fills a full disk. If `mlops-infra ml status` shows that the objects do, docs/how-to/ml-data.md tells how to delete old runs and images."
      - alert: MlObjectStoreNearLimit
        expr: |
          sum by (namespace, node) (mlops_infra_ml_store_bytes)
            / max by (namespace, node) (mlops_infra_ml_store_limit_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the objects of the ML services take {{ $value | humanizePercentage }} of `ml.volume`"
          description: "At that limit uploads are refused."
          runbook: "Raise `ml.volume`, or delete old runs and images as docs/how-to/ml-data.md tells."
      - alert: MlServiceDown
        expr: |
          max by (namespace, service) (label_replace(
            kube_deployment_status_replicas_available{namespace="mlops-ml", deployment=~"mlflow|registry|keeper"},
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
