name: cluster
title: Cluster
graphs:
  - {title: Nodes Ready, unit: short, number: true, queries: {
      '': 'sum(kube_node_status_condition{condition="Ready",status="true"})'}}
  - {title: Pods running, unit: short, number: true, queries: {'': 'sum(kube_pod_status_phase{phase="Running"})'}}
  - {title: Alerts firing, unit: short, number: true, queries: {'': 'count(ALERTS{alertstate="firing"})'}}
  - {title: Targets down, unit: short, number: true, queries: {'': 'count(up == 0) or vector(0)'}}
  - {title: Age of the last backup, unit: s, number: true, queries: {
      '': 'time() - max(mlops_infra_backup_last_success_timestamp_seconds) or vector(0)'}}
  - {title: API responds, unit: short, number: true, queries: {'': 'sum(up{job="apiserver"})'}}
  - {title: CPU, unit: percentunit, queries: {
      used: '1 - avg(rate(node_cpu_seconds_total{job="node-exporter",mode="idle"}[5m]))',
      requested: 'sum(kube_pod_container_resource_requests{resource="cpu"}) / sum(kube_node_status_allocatable{resource="cpu"})'}}
  - {title: Memory, unit: percentunit, queries: {
      used: '1 - sum(node_memory_MemAvailable_bytes{job="node-exporter"}) / sum(node_memory_MemTotal_bytes{job="node-exporter"})',
      requested: 'sum(kube_pod_container_resource_requests{resource="memory"}) / sum(kube_node_status_allocatable{resource="memory"})'}}
  - {title: Events by reason, unit: short, queries: {'{{type}} {{reason}} {{kind}}': 'topk(10, cluster:events:count)'}}
---
name: nodes
title: Nodes
graphs:
  - {title: CPU, unit: percentunit, queries: {
      '{{node}}': '1 - avg by (node) (rate(node_cpu_seconds_total{job="node-exporter",mode="idle"}[5m]))'}}
  - {title: Memory, unit: percentunit, queries: {
      '{{node}}': '1 - node_memory_MemAvailable_bytes{job="node-exporter"} / node_memory_MemTotal_bytes{job="node-exporter"}'}}
  - {title: Load, unit: short, queries: {'{{node}}': 'node_load1{job="node-exporter"}'}}
  - {title: Free disk space, unit: percentunit, queries: {
      '{{node}} {{mountpoint}}': 'node_filesystem_avail_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs"} / node_filesystem_size_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs"}'}}
  - {title: I/O wait, unit: percentunit, queries: {
      '{{node}}': 'avg by (node) (rate(node_cpu_seconds_total{job="node-exporter",mode="iowait"}[5m]))'}}
  - {title: Disk writes, unit: Bps, queries: {
      '{{node}}': 'sum by (node) (rate(node_disk_written_bytes_total{job="node-exporter"}[5m]))'}}
  - {title: Network, unit: Bps, queries: {
      '{{node}} in': 'sum by (node) (rate(node_network_receive_bytes_total{job="node-exporter"}[5m]))',
      '{{node}} out': 'sum by (node) (rate(node_network_transmit_bytes_total{job="node-exporter"}[5m]))'}}
  - {title: Network errors, unit: pps, queries: {
      '{{node}}': 'sum by (node) (rate(node_network_receive_errs_total{job="node-exporter"}[5m]) + rate(node_network_transmit_errs_total{job="node-exporter"}[5m]))'}}
  - {title: Clock offset, unit: s, queries: {'{{node}}': 'abs(node_timex_offset_seconds{job="node-exporter"})'}}
---
name: workloads
title: Workloads
graphs:
  - {title: CPU by namespace, unit: short, queries: {
      '{{namespace}}': 'sum by (namespace) (rate(container_cpu_usage_seconds_total{container!="",pod!=""}[5m]))'}}
  - {title: Memory by namespace, unit: bytes, queries: {
      '{{namespace}}': 'sum by (namespace) (container_memory_working_set_bytes{container!="",pod!=""})'}}
  - {title: Pods by phase, unit: short, queries: {'{{phase}}': 'sum by (phase) (kube_pod_status_phase)'}}
  - {title: 'Largest pods: CPU', unit: short, queries: {
      '{{namespace}}/{{pod}}': 'topk(10, sum by (namespace, pod) (rate(container_cpu_usage_seconds_total{container!="",pod!=""}[5m])))'}}
  - {title: 'Largest pods: memory', unit: bytes, queries: {
      '{{namespace}}/{{pod}}': 'topk(10, sum by (namespace, pod) (container_memory_working_set_bytes{container!="",pod!=""}))'}}
  - {title: Restarts in an hour, unit: short, queries: {
      '{{namespace}}/{{pod}}': 'topk(10, sum by (namespace, pod) (increase(kube_pod_container_status_restarts_total[1h])))'}}
  - {title: 'Deployments: pods missing', unit: short, queries: {
      '{{namespace}}/{{deployment}}': kube_deployment_spec_replicas - kube_deployment_status_replicas_available}}
  - {title: 'Volumes: free space', unit: percentunit, queries: {
      '{{namespace}}/{{persistentvolumeclaim}}': kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes}}
  - {title: Network by namespace, unit: Bps, queries: {
      '{{namespace}} in': 'sum by (namespace) (rate(container_network_receive_bytes_total[5m]))',
      '{{namespace}} out': 'sum by (namespace) (rate(container_network_transmit_bytes_total[5m]))'}}
---
name: control-plane
title: Control plane and etcd
graphs:
  - {title: Requests to the API, unit: reqps, queries: {
      '{{node}} {{verb}}': 'sum by (node, verb) (rate(apiserver_request_total{job="apiserver"}[5m]))'}}
  - {title: Failed requests, unit: percentunit, queries: {'5xx': 'apiserver:errors:ratio_rate5m or vector(0)'}}
  - {title: Requests in flight, unit: short, queries: {
      '{{node}}': 'sum by (node) (apiserver_current_inflight_requests{job="apiserver"})'}}
  - {title: 'etcd: has a leader', unit: short, number: true, queries: {'': 'sum(etcd_server_has_leader{job="etcd"})'}}
  - {title: 'etcd: fsync duration, 99 %', unit: s, queries: {
      '{{node}}': 'histogram_quantile(0.99, sum by (node, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])))'}}
  - {title: 'etcd: database', unit: bytes, queries: {
      '{{node}}': 'etcd_mvcc_db_total_size_in_bytes{job="etcd"}',
      '{{node}} in use': 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd"}'}}
  - {title: 'etcd: leader changes', unit: short, queries: {
      '{{node}}': 'etcd_server_leader_changes_seen_total{job="etcd"}'}}
  - {title: Pods not scheduled, unit: short, queries: {'{{queue}}': 'sum by (queue) (scheduler_pending_pods)'}}
  - {title: 'Certificates: time to expiry', unit: s, queries: {
      '{{node}}': 'min by (node) (mlops_infra_certificate_expiry_timestamp_seconds) - time()'}}
  - {title: DNS responses, unit: reqps, queries: {
      '{{rcode}}': 'sum by (rcode) (rate(coredns_dns_responses_total{job="coredns"}[5m]))'}}
  - {title: 'Kubelets: pods', unit: short, queries: {'{{node}}': 'kubelet_running_pods{job="kubelet"}'}}
  - {title: 'kube-proxy: rule sync duration, 99 %', unit: s, queries: {
      '{{node}}': 'histogram_quantile(0.99, sum by (node, le) (rate(kubeproxy_sync_proxy_rules_duration_seconds_bucket{job="kube-proxy"}[15m])))'}}
---
name: entrances
title: HAProxy and ingress
graphs:
  - {title: 'HAProxy: servers up', unit: short, queries: {
      '{{proxy}}': 'sum by (proxy) (haproxy_server_status{job="haproxy",proxy!~".*-unready",state="UP"})'}}
  - {title: 'HAProxy: sessions', unit: short, queries: {
      '{{proxy}}': 'sum by (proxy) (haproxy_frontend_current_sessions{job="haproxy"})'}}
  - {title: 'HAProxy: traffic', unit: Bps, queries: {
      '{{proxy}} in': 'sum by (proxy) (rate(haproxy_frontend_bytes_in_total{job="haproxy"}[5m]))',
      '{{proxy}} out': 'sum by (proxy) (rate(haproxy_frontend_bytes_out_total{job="haproxy"}[5m]))'}}
  - {title: 'HAProxy: failed server connections', unit: short, queries: {
      '{{proxy}}': 'sum by (proxy) (rate(haproxy_backend_connection_errors_total{job="haproxy"}[5m]))'}}
  - {title: 'Ingress: requests', unit: reqps, queries: {
      '{{ingress}}{{service}} {{status}}{{code}}': 'sum by (ingress, status) (rate(nginx_ingress_controller_requests{job="ingress"}[5m])) or sum by (service, code) (rate(traefik_service_requests_total{job="ingress"}[5m]))'}}
  - {title: 'Ingress: response time, 95 %', unit: s, queries: {
      '{{ingress}}{{service}}': 'histogram_quantile(0.95, sum by (ingress, le) (rate(nginx_ingress_controller_request_duration_seconds_bucket{job="ingress"}[5m]))) or histogram_quantile(0.95, sum by (service, le) (rate(traefik_service_request_duration_seconds_bucket{job="ingress"}[5m])))'}}
  - {title: 'Ingress: connections', unit: short, queries: {
      '{{state}}{{entrypoint}}': 'sum by (state) (nginx_ingress_controller_nginx_process_connections{job="ingress"}) or sum by (entrypoint) (traefik_open_connections{job="ingress"})'}}
  - {title: 'Ingress: configuration loaded', unit: short, number: true, queries: {
      '': 'min(nginx_ingress_controller_config_last_reload_successful{job="ingress"}) or min(traefik_config_last_reload_success{job="ingress"} > bool 0)'}}
---
name: applications
title: Applications
# Without the health checks of kubelets and the requests of Prometheus.
graphs:
  - {title: Throughput, unit: reqps, queries: {
      '{{namespace}}/{{app}}': 'sum by (namespace, app) (rate(http_requests_total{job="pods",path!~"/(healthz|livez|readyz|metrics)"}[5m]))'}}
  - {title: Errors, unit: percentunit, queries: {
      '{{namespace}}/{{app}}': 'sum by (namespace, app) (rate(http_requests_total{job="pods",path!~"/(healthz|livez|readyz|metrics)",code=~"5.."}[5m])) / sum by (namespace, app) (rate(http_requests_total{job="pods",path!~"/(healthz|livez|readyz|metrics)"}[5m])) or sum by (namespace, app) (rate(http_requests_total{job="pods",path!~"/(healthz|livez|readyz|metrics)"}[5m]) * 0)'}}
  - {title: '95 % answered within', unit: s, queries: {
      '{{namespace}}/{{app}}': 'histogram_quantile(0.95, sum by (namespace, app, le) (rate(http_request_duration_seconds_bucket{job="pods",path!~"/(healthz|livez|readyz|metrics)"}[5m])))'}}
  - {title: Pods scraped, unit: short, queries: {'{{namespace}}/{{app}}': 'sum by (namespace, app) (up{job="pods"})'}}
  - {title: CPU, unit: short, queries: {
      '{{namespace}}/{{pod}}': 'sum by (namespace, pod) (rate(container_cpu_usage_seconds_total{container!="",pod!=""}[5m])) and on (namespace, pod) up{job="pods"}'}}
  - {title: Memory, unit: bytes, queries: {
      '{{namespace}}/{{pod}}': 'sum by (namespace, pod) (container_memory_working_set_bytes{container!="",pod!=""}) and on (namespace, pod) up{job="pods"}'}}
