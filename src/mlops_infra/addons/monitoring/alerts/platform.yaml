# Monitoring itself, and backups.
groups:
  - name: watchdog
    interval: 5s
    rules:
      - alert: Watchdog
        expr: vector(1)
        # Prometheus finds Alertmanager 5 s after its start. An earlier alert is lost, and sent again after a minute.
        for: 10s
        labels: {severity: none}
        annotations:
          summary: "alerting works"
          description: "This alert always fires. Connect it to a service that notifies you when it stops (`watchdog: true` of a receiver)."
          runbook: "No action needed."
  - name: monitoring
    rules:
      - alert: TestAlert
        expr: kube_configmap_info{namespace="monitoring",configmap="alert-test"} == 1
        labels: {severity: test}
        annotations:
          summary: "a test of `mlops-infra monitoring alerts test`"
          description: "It tests the delivery of alerts and ends automatically."
          runbook: "No action needed."
      # Without the targets of a host that is down. Those that have no label `node` are found by their pod's address.
      - alert: TargetDown
        expr: >-
          100 * count by (job) (
          label_replace(up == 0 unless on (node) up{job="node-exporter"} == 0, "pod_ip", "$1", "instance", "(.+):[0-9]+")
          unless on (pod_ip) (kube_pod_info{pod_ip!=""} and on (node) up{job="node-exporter"} == 0)
          ) / count by (job) (up) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} % of {{ $labels.job }} cannot be scraped"
          description: "Without metrics there are no alerts."
          runbook: "`mlops-infra monitoring status` lists the targets and the error of each."
      - alert: KubeStateMetricsDown
        expr: absent(up{job="kube-state-metrics"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "kube-state-metrics does not respond"
          description: "Alerts about pods, nodes and rollouts cannot fire."
          runbook: "`kubectl -n monitoring get pods -l app.kubernetes.io/name=kube-state-metrics`."
      - alert: PrometheusBadConfig
        expr: max_over_time(prometheus_config_last_reload_successful{job="prometheus"}[5m]) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot read its configuration"
          description: "It keeps the previous one."
          runbook: "`kubectl -n monitoring logs deployment/prometheus`; `mlops-infra monitoring apply`."
      - alert: PrometheusNotConnectedToAlertmanagers
        expr: max_over_time(prometheus_notifications_alertmanagers_discovered{job="prometheus"}[5m]) < 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus is not connected to Alertmanager"
          description: "Alerts fire, but no notifications are sent."
          runbook: "`kubectl -n monitoring get pods -l app.kubernetes.io/name=alertmanager`."
      - alert: PrometheusRuleFailures
        expr: increase(prometheus_rule_evaluation_failures_total{job="prometheus"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot evaluate {{ $labels.rule_group }}"
          description: "{{ $value | humanize }} evaluations failed in five minutes."
          runbook: "`kubectl -n monitoring logs deployment/prometheus` names the rule; your own are under `monitoring.rules`."
      - alert: AlertmanagerFailedReload
        expr: max_over_time(alertmanager_config_last_reload_successful{job="alertmanager"}[5m]) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.pod }} cannot read its configuration"
          description: "It keeps the previous one."
          runbook: "`kubectl -n monitoring logs {{ $labels.pod }}`; `monitoring.receivers` of cluster.yaml."
      - alert: AlertmanagerFailedToSendAlerts
        expr: >-
          rate(alertmanager_notifications_failed_total{job="alertmanager"}[5m])
          / (rate(alertmanager_notifications_total{job="alertmanager"}[5m]) > 0) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "notifications by {{ $labels.integration }} fail"
          description: "{{ $labels.pod }} fails to send {{ $value | humanizePercentage }} of its notifications."
          runbook: "`mlops-infra monitoring alerts test` tests it; check address and secret in `monitoring.receivers`."
  - name: backup
    rules:
      - alert: BackupTooOld
        expr: time() - max(mlops_infra_backup_last_success_timestamp_seconds) > scalar(mlops_infra:backup_max_age:seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the last backup is {{ $value | humanizeDuration }} old"
          description: "Older than `monitoring.backup_max_age` allows."
          runbook: "Run `mlops-infra backup etcd`, and check the timer that should do it."
      - alert: BackupMissing
        expr: absent(mlops_infra_backup_last_success_timestamp_seconds) and on () (time() - min(kube_namespace_created{namespace="kube-system"}) > scalar(mlops_infra:backup_max_age:seconds))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "there has never been a backup"
          description: "No master has a record of one, and the cluster is older than `monitoring.backup_max_age`."
          runbook: "`mlops-infra backup etcd`; docs/how-to/backup.md."
      # Each master goes on telling of its own last backup: the newest word counts, until it is too old for any.
      - alert: BackupCopyMissing
        expr: >-
          mlops_infra_backup_missing_copies > 0
          and on (node) (topk(1, node_textfile_mtime_seconds{file=~"(.*/)?backup-missing_copies[.]prom"}) > time() - scalar(mlops_infra:backup_max_age:seconds))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the last backup is missing at {{ $value | humanize }} copy destinations"
          description: "It is on {{ $labels.node }}, but not at all destinations of `backup.copies`."
          runbook: "`journalctl -u mlops-infra-backup` on {{ $labels.node }} names the destination and the error; `mlops-infra backup copies` lists the copies. After the repair run `mlops-infra hosts exec --limit {{ $labels.node }} -- /usr/local/lib/mlops-infra/mlops-infra-backup --now`."
