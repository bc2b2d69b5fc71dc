# The load balancers in front of API and ingress, from the exporter that is part of HAProxy.
groups:
  - name: haproxy
    rules:
      - alert: HAProxyDown
        expr: up{job="haproxy"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "HAProxy on {{ $labels.node }} does not respond"
          description: "All connections to the API and to Ingresses go through it."
          runbook: "`mlops-infra lb status`; `mlops-infra lb apply` repairs its configuration."
      - alert: HAProxyBackendDown
        expr: max by (node, proxy) (haproxy_backend_status{job="haproxy",state="UP"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the backend {{ $labels.proxy }} on {{ $labels.node }} has no server"
          description: "All its servers are down: HAProxy rejects the connections of clients."
          runbook: "`mlops-infra lb status` shows each server and why it is down."
      - alert: HAProxyServerDown
        expr: >-
          max by (node, proxy, server) (haproxy_server_status{job="haproxy",state="UP"}) == 0
          unless on (server) label_replace(up{job="node-exporter"} == 0, "server", "$1", "node", "(.+)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} is down in the backend {{ $labels.proxy }} on {{ $labels.node }}"
          description: "HAProxy's health check fails; the other servers take over."
          runbook: "`mlops-infra lb status` names the reason; `mlops-infra doctor` checks the host."
      - alert: HAProxyConnectionsNearLimit
        expr: haproxy_process_current_connections{job="haproxy"} / haproxy_process_max_connections{job="haproxy"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "HAProxy on {{ $labels.node }} is close to its connection limit"
          description: "{{ $value | humanizePercentage }} are in use; above the limit clients have to wait."
          runbook: "Raise `lb.max_connections` in cluster.yaml, or find the client that keeps so many open."
