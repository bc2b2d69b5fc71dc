# etcd, from its own metrics on the masters' port 2381.
groups:
  - name: etcd
    rules:
      - alert: etcdMembersDown
        expr: count(up{job="etcd"} == 0 unless on (node) up{job="node-exporter"} == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd members that do not respond: {{ $value }}"
          description: "The cluster still has its quorum unless etcdInsufficientMembers fires as well."
          runbook: "`mlops-infra status` names the member, `mlops-infra doctor` the cause."
      - alert: etcdInsufficientMembers
        expr: sum(up{job="etcd"} == bool 1) < (count(up{job="etcd"}) + 1) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "etcd has lost its quorum"
          description: "Only {{ $value }} members respond: the API is read-only or down."
          runbook: "Start a master again. If none can be started: docs/how-to/backup.md, restore."
      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the etcd member on {{ $labels.node }} has no leader"
          description: "It can neither read nor write."
          runbook: "Check port 2380 between the masters, their clocks and disks: `mlops-infra doctor`."
      - alert: etcdHighNumberOfLeaderChanges
        expr: increase((max(etcd_server_leader_changes_seen_total{job="etcd"}))[15m:1m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd changes its leader too often"
          description: "{{ $value | humanize }} leader changes in 15 minutes."
          runbook: "A slow disk on a master (etcdHighFsyncDurations), or a lossy network between them."
      - alert: etcdHighFsyncDurations
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the disk of etcd on {{ $labels.node }} is slow"
          description: "One write in a hundred takes {{ $value | humanizeDuration }}; etcd needs 10 ms or less."
          runbook: "Move /var/lib/etcd to a separate SSD, or find other writers with `iostat -x` on the host."
      - alert: etcdHighFsyncDurations
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "the disk of etcd on {{ $labels.node }} is much too slow"
          description: "One write in a hundred takes {{ $value | humanizeDuration }}: etcd may lose its leader."
          runbook: "Move /var/lib/etcd to a separate SSD, or find other writers with `iostat -x` on the host."
      - alert: etcdHighCommitDurations
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job="etcd"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "commits of etcd on {{ $labels.node }} are slow"
          description: "One commit in a hundred takes {{ $value | humanizeDuration }}."
          runbook: "As for etcdHighFsyncDurations."
      - alert: etcdDatabaseQuotaLowSpace
        expr: 100 * etcd_mvcc_db_total_size_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 80
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "etcd's database on {{ $labels.node }} uses {{ $value | humanize }} % of its quota"
          description: "At 100 % the API becomes read-only."
          runbook: "Common causes are events and custom resources. Defragment with etcdctl, one member at a time, or raise `quota-backend-bytes` under `kubeadm.etcd_args`."
      - alert: etcdDatabaseQuotaLowSpace
        expr: 100 * etcd_mvcc_db_total_size_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 95
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "etcd's database on {{ $labels.node }} has reached its quota"
          description: "{{ $value | humanize }} %: the API is about to reject writes."
          runbook: "Defragment now, one member at a time; then find what fills it."
      - alert: etcdDatabaseHighFragmentationRatio
        expr: >-
          etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"} / etcd_mvcc_db_total_size_in_bytes{job="etcd"} < 0.5
          and etcd_mvcc_db_total_size_in_bytes{job="etcd"} > 104857600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "half of etcd's database on {{ $labels.node }} is unused space"
          description: "{{ $value | humanizePercentage }} of the file is in use."
          runbook: "Defragment with etcdctl, one member at a time, followers first."
