# The endpoints of `mlops serve`.
groups:
  - name: workbench
    rules:
      - alert: MlEndpointFails
        expr: >-
          sum by (namespace, endpoint) (rate(mlops_endpoint_requests_total{code=~"5.."}[5m]))
          / sum by (namespace, endpoint) (rate(mlops_endpoint_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.endpoint }} fail"
          description: "More than 5% of the requests to the endpoint {{ $labels.endpoint }} get a server error."
          runbook: "`mlops logs {{ $labels.endpoint }}` shows why; `mlops rollback {{ $labels.endpoint }}` serves the previous version."
