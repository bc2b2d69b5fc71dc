# The ingress controller, where it is Traefik. A service of its metrics is
# NAMESPACE-INGRESS-SERVICE-PORT@kubernetesingressnginx.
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
      - alert: TraefikErrors
        expr: >-
          sum by (service) (rate(traefik_service_requests_total{job="ingress",code=~"5.."}[5m]))
          / sum by (service) (rate(traefik_service_requests_total{job="ingress"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} fails {{ $value | humanizePercentage }} of its requests"
          description: "The responses have status 5xx."
          runbook: "Check the pods of the Service: `kubectl get endpointslices -A`, and their logs."
      - alert: TraefikLatencyHigh
        # The endpoints of `mlops` are left out: a healthy model may take minutes for an answer.
        # Traefik counts up to 5 s in four steps: one of 0.1, 0.3, 1.2 and 5 is as near as it can be said.
        expr: >-
          histogram_quantile(0.95, sum by (service, le) (rate(traefik_service_request_duration_seconds_bucket{job="ingress",service!~".+-serve-.+-serve-.+|.+-canary-[0-9a-f]{8}-.+"}[5m]))) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} is slow"
          description: "One request in twenty takes {{ $value | humanizeDuration }} or more."
          runbook: "Check the CPU usage of its pods (`kubectl top pods`), their number, and the services they depend on."
