# Pods, roll-outs and volumes.
groups:
  - name: workloads
    rules:
      - alert: KubePodCrashLooping
        expr: max_over_time(kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff"}[5m]) >= 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} keeps crashing"
          description: "Its container {{ $labels.container }} exits soon after every start."
          runbook: "`kubectl -n {{ $labels.namespace }} logs {{ $labels.pod }} -c {{ $labels.container }} --previous` shows its last output."
      - alert: KubePodNotReady
        expr: >-
          sum by (namespace, pod) (max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Unknown|Failed"})
          * on (namespace, pod) group_left (owner_kind) topk by (namespace, pod) (1, max by (namespace, pod, owner_kind) (kube_pod_owner{owner_kind!="Job"}))) > 0
          unless on (namespace, pod) (kube_pod_info and on (namespace, created_by_kind, created_by_name) workload:pods_on_dead_hosts:count)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} does not run"
          description: "It has been pending, unknown or failed for 15 minutes."
          runbook: "`kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}`: not enough resources on the workers, an image that cannot be pulled, or a missing volume."
      - alert: KubeContainerWaiting
        expr: sum by (namespace, pod, container) (kube_pod_container_status_waiting_reason{reason!="CrashLoopBackOff"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} does not start"
          description: "It has been waiting for an hour."
          runbook: "`kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}` shows the reason: image, ConfigMap or Secret."
      - alert: KubeDeploymentReplicasMismatch
        expr: >-
          kube_deployment_spec_replicas > kube_deployment_status_replicas_available and changes(kube_deployment_status_replicas_updated[10m]) == 0
          unless on (namespace, deployment) max by (namespace, deployment) (kube_deployment_spec_replicas - kube_deployment_status_replicas_available)
          <= sum by (namespace, deployment) (label_replace(workload:pods_on_dead_hosts:count{created_by_kind="ReplicaSet"}, "deployment", "$1", "created_by_name", "(.+)-[^-]+"))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.deployment }} has too few pods"
          description: "Fewer pods are available than requested, and the rollout does not progress."
          runbook: "`kubectl -n {{ $labels.namespace }} rollout status deployment/{{ $labels.deployment }}`; `rollout undo` reverts it."
      - alert: KubeStatefulSetReplicasMismatch
        expr: >-
          kube_statefulset_status_replicas_ready != kube_statefulset_replicas
          unless on (namespace, statefulset) max by (namespace, statefulset) (kube_statefulset_replicas - kube_statefulset_status_replicas_ready)
          <= sum by (namespace, statefulset) (label_replace(workload:pods_on_dead_hosts:count{created_by_kind="StatefulSet"}, "statefulset", "$1", "created_by_name", "(.+)"))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.statefulset }} has too few pods"
          description: "Fewer pods are ready than requested."
          runbook: "`kubectl -n {{ $labels.namespace }} get pods`, then `describe` the first that is not ready."
      - alert: KubeDaemonSetRolloutStuck
        expr: >-
          kube_daemonset_status_number_available < kube_daemonset_status_desired_number_scheduled
          unless on (namespace, daemonset) max by (namespace, daemonset) (kube_daemonset_status_desired_number_scheduled - kube_daemonset_status_number_available)
          <= sum by (namespace, daemonset) (label_replace(workload:pods_on_dead_hosts:count{created_by_kind="DaemonSet"}, "daemonset", "$1", "created_by_name", "(.+)"))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.daemonset }} is not on every node"
          description: "{{ $value }} pods are available, fewer than there are matching nodes."
          runbook: "`kubectl -n {{ $labels.namespace }} get pods -o wide` shows the node without it."
      - alert: KubeJobFailed
        # A schedule of `mlops` keeps its last failure also after a success, and has an alert of its own. So has a run.
        expr: >-
          kube_job_failed{condition="true", job_name!~"scheduled-.+-[0-9]+"} > 0
          unless on (namespace, job_name) kube_job_annotations{job_name=~"[a-z]+-[0-9a-f]{8}", annotation_mlops_person!=""}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the job {{ $labels.namespace }}/{{ $labels.job_name }} has failed"
          description: "It has reached its limit of attempts."
          runbook: "`kubectl -n {{ $labels.namespace }} logs job/{{ $labels.job_name }}`; then delete the job."
      # An evicted pod stays in the API, so only new ones count.
      - alert: KubePodEvicted
        expr: >-
          max by (node, namespace, pod, created_by_kind, created_by_name) (kube_pod_info
          and on (namespace, pod) kube_pod_status_reason{reason="Evicted"} == 1
          unless on (namespace, pod) kube_pod_status_reason{reason="Evicted"} offset 30m == 1)
        labels: {severity: warning, host: "{{ $labels.node }}"}
        annotations:
          summary: "{{ $labels.node }} has evicted {{ $labels.namespace }}/{{ $labels.pod }}{{ with $labels.created_by_name }} of the {{ $labels.created_by_kind }} {{ . }}{{ end }}"
          description: "The node was short of disk space or memory, or the pod exceeded its limit of ephemeral storage."
          runbook: "`kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}` names the resource, and how much of it the pod used."
      # The kernel is often faster than the kubelet's eviction.
      - alert: KubeJobOutOfMemory
        expr: >-
          max by (node, namespace, pod, created_by_name) (kube_pod_info{created_by_kind="Job"}
          and on (namespace, pod) (kube_pod_container_status_terminated_reason{reason="OOMKilled"} == 1
          or kube_pod_container_status_last_terminated_reason{reason="OOMKilled"} == 1)
          unless on (namespace, pod) (kube_pod_container_status_terminated_reason{reason="OOMKilled"} offset 30m == 1
          or kube_pod_container_status_last_terminated_reason{reason="OOMKilled"} offset 30m == 1))
        labels: {severity: warning, host: "{{ $labels.node }}"}
        annotations:
          summary: "the Job {{ $labels.namespace }}/{{ $labels.created_by_name }} has run out of memory on {{ $labels.node }}"
          description: "The kernel has killed a container of it, at its own limit or because the node had no memory left."
          runbook: "`kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}` shows its request and its limit."
      - alert: CPUThrottlingHigh
        expr: >-
          sum by (namespace, pod, container) (increase(container_cpu_cfs_throttled_periods_total{container!=""}[5m]))
          / sum by (namespace, pod, container) (increase(container_cpu_cfs_periods_total{container!=""}[5m])) > 0.5
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} is throttled by its CPU limit"
          description: "It was throttled in {{ $value | humanizePercentage }} of its CPU periods."
          runbook: "Raise `resources.limits.cpu`, or remove it and keep the request."
      - alert: KubePersistentVolumeFillingUp
        expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.03
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the volume {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is full"
          description: "{{ $value | humanizePercentage }} are free. A local-path volume shares the disk of its node."
          runbook: "Free space in it or on the node's disk; local-path does not enforce the requested size."
      - alert: KubePersistentVolumeFillingUp
        expr: >-
          kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.15
          and predict_linear(kubelet_volume_stats_available_bytes[6h], 4*24*60*60) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the volume {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} will be full within four days"
          description: "{{ $value | humanizePercentage }} are free; the forecast is based on the last six hours."
          runbook: "Find what grows in it, or request a larger one."
      - alert: KubePersistentVolumeErrors
        expr: kube_persistentvolume_status_phase{phase=~"Failed|Pending"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the volume {{ $labels.persistentvolume }} is {{ $labels.phase }}"
          description: "It could not be created or deleted."
          runbook: "`kubectl describe pv {{ $labels.persistentvolume }}`, and the log of its provisioner."
  - name: events
    rules:
      # The cluster's events, from kube-state-metrics: how often each reason was told in the last hour.
      - record: cluster:events:count
        expr: sum by (type, reason, kind) (clamp_min(kube_customresource_event_count, 1))
