# The ingress controller.
groups:
  - name: ingress
    rules:
      - alert: IngressDown
        expr: absent(up{job="ingress"} == 1)
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "no ingress controller responds"
          description: "No Ingress is served."
          runbook: "`mlops-infra ingress apply`; `kubectl -n ingress-nginx get pods -o wide`."
      - alert: IngressErrors
        expr: >-
          sum by (exported_namespace, ingress) (rate(nginx_ingress_controller_requests{job="ingress",status=~"5.."}[5m]))
          / sum by (exported_namespace, ingress) (rate(nginx_ingress_controller_requests{job="ingress"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.exported_namespace }}/{{ $labels.ingress }} fails {{ $value | humanizePercentage }} of its requests"
          description: "The responses have status 5xx."
          runbook: "Check the pods of the Service: `kubectl -n {{ $labels.exported_namespace }} get endpoints`, and their logs."
      - alert: IngressLatencyHigh
        # The endpoints of `mlops` are left out: a healthy model may take minutes for an answer.
        expr: >-
          histogram_quantile(0.95, sum by (exported_namespace, ingress, le) (rate(nginx_ingress_controller_request_duration_seconds_bucket{job="ingress",ingress!~"serve-.+|canary-[0-9a-f]{8}"}[5m]))) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.exported_namespace }}/{{ $labels.ingress }} is slow"
          description: "One request in twenty takes {{ $value | humanizeDuration }} or more."
          runbook: "Check the CPU usage of its pods (`kubectl top pods`), their number, and the services they depend on."
      - alert: IngressConfigInvalid
        expr: nginx_ingress_controller_config_last_reload_successful{job="ingress"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the ingress controller cannot load its configuration"
          description: "It keeps the previous one: changes of Ingress objects have no effect."
          runbook: "`kubectl -n ingress-nginx logs -l app.kubernetes.io/component=controller` names the line."
