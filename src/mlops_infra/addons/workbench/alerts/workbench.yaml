# The endpoints of `mlops serve`.
groups:
  - name: workbench
    rules:
      - alert: MlEndpointFails
        # 499 is a request whose caller has given up. One that hangs has no status yet.
        expr: >-
          sum by (namespace, endpoint) (rate(mlops_endpoint_requests_total{code=~"5..|499"}[5m]))
          / sum by (namespace, endpoint) (rate(mlops_endpoint_requests_total[5m])) > 0.05
          or sum by (namespace, endpoint) (mlops_endpoint_hanging_requests)
          > 0.05 * sum by (namespace, endpoint) (increase(mlops_endpoint_requests_total[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.endpoint }} fail"
          description: "More than 5% of the requests to the endpoint {{ $labels.endpoint }} get a server error, or no answer in time."
          runbook: "`mlops logs {{ $labels.endpoint }}` shows why; `mlops rollback {{ $labels.endpoint }}` serves the previous version."
