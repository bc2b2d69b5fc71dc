name: logs
title: Logs
graphs:
  - {title: 'Errors by workload, in 5 minutes', unit: short, queries: {
      '{{namespace}}/{{container}}': 'sum by (namespace, container) (log_lines_5m{kind="error"})'}}
  - {title: 'Audit entries by user, in 5 minutes', unit: short, queries: {
      '{{user}}': 'sum by (user) (log_lines_5m{kind="audit"})'}}
  - {title: 'Lines by host, in 5 minutes', unit: short, queries: {
      '{{host}}': 'sum by (host) (log_lines_5m{kind="all"})'}}
  - {title: Store, unit: bytes, queries: {
      used: log_store_used_bytes,
      volume: log_store_volume_bytes}}
  - {title: Waiting on nodes, unit: bytes, queries: {
      '{{node}}': 'sum by (node) (vlagent_remotewrite_pending_data_bytes or fluentd_output_status_buffer_total_bytes)'}}
  - {title: Lines refused, unit: short, queries: {refused: 'increase(log_store_refused_lines_total[5m])'}}
logs:
  Newest events: 'kubernetes.pod_namespace:="central-logs" _msg:="event "*'
  Newest audit entries: 'SYSLOG_IDENTIFIER:="audit" | format "<user.username> <verb> <_msg>"'
