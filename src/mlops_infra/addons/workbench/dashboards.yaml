name: endpoints
title: Served models
graphs:
  - {title: Requests, unit: reqps, queries: {
      '{{endpoint}} {{version}}': 'sum by (endpoint, version) (rate(mlops_endpoint_requests_total[5m]))'}}
  - {title: Callers, unit: reqps, queries: {
      '{{endpoint}} {{caller}} {{key}}': 'sum by (endpoint, caller, key) (rate(mlops_endpoint_requests_total{caller!=""}[5m]))'}}
  - {title: Errors, unit: reqps, queries: {
      '{{endpoint}} {{code}}': 'sum by (endpoint, code) (rate(mlops_endpoint_requests_total{code=~"[45].."}[5m]))'}}
  - {title: Latency, unit: s, queries: {
      '{{endpoint}} median': 'histogram_quantile(0.5, sum by (endpoint, le) (rate(mlops_endpoint_seconds_bucket[5m])))',
      '{{endpoint}} p99': 'histogram_quantile(0.99, sum by (endpoint, le) (rate(mlops_endpoint_seconds_bucket[5m])))'}}
  - {title: Replicas, unit: short, queries: {'{{endpoint}}': 'count by (endpoint) (mlops_endpoint_seconds_count)'}}
  - {title: Tokens a second, unit: short, queries: {
      '{{endpoint}} read': 'sum by (endpoint) (rate(mlops_endpoint_prompt_tokens_total[5m]))',
      '{{endpoint}} generated': 'sum by (endpoint) (rate(mlops_endpoint_generated_tokens_total[5m]))'}}
  - {title: Requests in engines, unit: short, queries: {
      '{{endpoint}} running': 'sum by (endpoint) (mlops_endpoint_running_requests)',
      '{{endpoint}} waiting': 'sum by (endpoint) (mlops_endpoint_waiting_requests)'}}
