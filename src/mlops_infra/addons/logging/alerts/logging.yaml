# The log store, its collectors, and what the logs say. log_* are the metrics of programs/server.py.
groups:
  - name: logging
    rules:
      - alert: LogStoreDown
        expr: absent(log_store_used_bytes{job="logging"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the log store does not respond"
          description: "New lines wait on the hosts: those of pods up to 1 GiB a node, journals as long as journald keeps them."
          runbook: "`mlops-infra doctor`; `kubectl -n central-logs get pods`."
      - alert: LogStoreFull
        expr: log_store_read_only{job="logging"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the log store refuses new lines: its disk is full"
          description: "New lines wait on the hosts, and are lost when there is no more room."
          runbook: "Free space on the disk of the node, or set a larger `logging.volume` or a shorter `logging.retention`."
      - alert: LogStoreFilling
        expr: |
          log_store_used_bytes{job="logging"} > 0.7 * log_store_volume_bytes
            or log_store_free_bytes{job="logging"} < 0.15 * log_store_volume_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the log store runs out of space"
          description: "At 80% of the volume lines are deleted before `retention`; with less than 5% of it free, new ones are refused."
          runbook: "The dashboard Logs shows who writes most. Free space on the node, or set a shorter `logging.retention`."
      - alert: LogCollectorBehind
        expr: |
          min_over_time(vlagent_remotewrite_pending_data_bytes{job="logging"}[2m]) > 0
            or min_over_time(fluentd_output_status_buffer_queue_length{job="logging"}[2m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "log lines wait on {{ $labels.node }}"
          description: "Searches do not find them yet, and lines are lost once 1 GiB waits."
          runbook: "`mlops-infra doctor`; `kubectl -n central-logs logs {{ $labels.pod }}` has the store's answers."
      - alert: LogCollectorDown
        expr: up{job="logging",app=~"vlagent|fluentd"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the logs of pods on {{ $labels.node }} are not collected"
          description: "Lines are lost when the kubelet deletes old log files."
          runbook: "`kubectl -n central-logs logs {{ $labels.pod }}`."
      - alert: LogLinesLost
        expr: |
          increase(vm_persistentqueue_bytes_dropped_total{job="logging"}[15m]) > 0
            or increase(vlagent_remotewrite_packets_dropped_total{job="logging"}[15m]) > 0
            or increase(vl_rows_dropped_total{job="logging"}[15m]) > 0
            or increase(log_store_refused_lines_total{job="logging"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "log lines of {{ $labels.node }} are lost"
          description: "The buffer on the node is full, or the store cannot read the lines."
          runbook: "`mlops-infra doctor`; `kubectl -n central-logs logs --all-containers {{ $labels.pod }}` has the reason."
      - alert: OutOfMemoryKillLogged
        expr: max by (host) (log_lines_5m{job="logging",kind="oom_kill"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "the kernel of {{ $labels.host }} has killed a process for lack of memory"
          description: "A container has reached its limit, or the host has no memory left."
          runbook: "`mlops-infra logs --search 'Killed process' --host {{ $labels.host }}` names the process."
      - alert: EtcdSlowDiskLogged
        expr: max by (host) (log_lines_5m{job="logging",kind="etcd_slow"}) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd on {{ $labels.host }} often waits more than a second for its disk"
          description: "The API is slow, and etcd can lose its leader."
          runbook: "`mlops-infra logs etcd --search 'slow fdatasync'` has the times. Give etcd a faster disk, or one of its own."
      - alert: PodEvictionLogged
        expr: max by (host) (log_lines_5m{job="logging",kind="eviction"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "the kubelet of {{ $labels.host }} has evicted a pod"
          description: "The node is short of memory or disk space, or a pod has exceeded its storage limit."
          runbook: "`mlops-infra logs kubelet --search 'Eviction manager' --host {{ $labels.host }}` names pod and reason."
