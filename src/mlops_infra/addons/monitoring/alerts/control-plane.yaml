# API servers, scheduler, controller manager, kubelets, DNS, and the certificates of all of them.
groups:
  - name: api-burn
    interval: 1m
    rules:
      - record: apiserver:errors:ratio_rate5m
        expr: sum(rate(apiserver_request_total{job="apiserver",code=~"5.."}[5m])) / sum(rate(apiserver_request_total{job="apiserver"}[5m]))
      - record: apiserver:errors:ratio_rate30m
        expr: sum(rate(apiserver_request_total{job="apiserver",code=~"5.."}[30m])) / sum(rate(apiserver_request_total{job="apiserver"}[30m]))
      - record: apiserver:errors:ratio_rate1h
        expr: sum(rate(apiserver_request_total{job="apiserver",code=~"5.."}[1h])) / sum(rate(apiserver_request_total{job="apiserver"}[1h]))
      - record: apiserver:errors:ratio_rate2h
        expr: sum(rate(apiserver_request_total{job="apiserver",code=~"5.."}[2h])) / sum(rate(apiserver_request_total{job="apiserver"}[2h]))
      - record: apiserver:errors:ratio_rate6h
        expr: sum(rate(apiserver_request_total{job="apiserver",code=~"5.."}[6h])) / sum(rate(apiserver_request_total{job="apiserver"}[6h]))
      - record: apiserver:errors:ratio_rate1d
        expr: sum(rate(apiserver_request_total{job="apiserver",code=~"5.."}[1d])) / sum(rate(apiserver_request_total{job="apiserver"}[1d]))
  - name: control-plane
    rules:
      - alert: KubeAPIErrorBudgetBurn
        expr: apiserver:errors:ratio_rate1h > 14.4 * 0.01 and apiserver:errors:ratio_rate5m > 14.4 * 0.01
        for: 2m
        labels: {severity: critical, window: 1h}
        annotations:
          summary: "the API fails {{ $value | humanizePercentage }} of its requests"
          description: "At this rate the monthly error budget (1 %) is used up in two days."
          runbook: "`mlops-infra status` and `mlops-infra doctor` show the affected API server and the state of etcd. A webhook that does not respond also causes errors."
      - alert: KubeAPIErrorBudgetBurn
        expr: apiserver:errors:ratio_rate6h > 6 * 0.01 and apiserver:errors:ratio_rate30m > 6 * 0.01
        for: 15m
        labels: {severity: critical, window: 6h}
        annotations:
          summary: "the API fails {{ $value | humanizePercentage }} of its requests"
          description: "At this rate the monthly error budget (1 %) is used up in five days."
          runbook: "`mlops-infra doctor` shows the affected API server and the state of etcd. A webhook that does not respond also causes errors."
      - alert: KubeAPIErrorBudgetBurn
        expr: apiserver:errors:ratio_rate1d > 3 * 0.01 and apiserver:errors:ratio_rate2h > 3 * 0.01
        for: 1h
        labels: {severity: warning, window: 1d}
        annotations:
          summary: "the API fails {{ $value | humanizePercentage }} of its requests"
          description: "At this rate the monthly error budget (1 %) is used up in ten days."
          runbook: "`mlops-infra doctor`; the dashboard Control plane shows which verb and resource."
      - alert: KubeAPIDown
        expr: absent(up{job="apiserver"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "no API server responds"
          description: "Running pods continue, but nothing can be changed, rescheduled or repaired."
          runbook: "`mlops-infra status`, then `mlops-infra doctor` on the masters."
      - alert: KubeAPITerminatedRequests
        expr: >-
          sum(rate(apiserver_request_terminations_total{job="apiserver"}[10m]))
          / (sum(rate(apiserver_request_total{job="apiserver"}[10m])) + sum(rate(apiserver_request_terminations_total{job="apiserver"}[10m]))) > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the API rejects {{ $value | humanizePercentage }} of its requests"
          description: "Rate limiting (API priority and fairness) is active: a client sends too many requests."
          runbook: "The dashboard Control plane shows requests by client and resource."
      - alert: KubeAggregatedAPIDown
        expr: 100 * (1 - max by (name) (avg_over_time(aggregator_unavailable_apiservice{job="apiserver"}[10m]))) < 85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the aggregated API {{ $labels.name }} is not available"
          description: "It was available {{ $value | humanize }} % of the last ten minutes. Namespaces cannot be deleted meanwhile."
          runbook: "`kubectl get apiservice {{ $labels.name }} -o yaml` names the Service; for v1beta1.metrics.k8s.io: `mlops-infra metrics apply`."
      - alert: KubeletDown
        expr: up{job="kubelet"} == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "the kubelet of {{ $labels.node }} does not respond"
          description: "{{ $labels.instance }} has no metrics: it is down, unreachable, or its serving certificate is not approved."
          runbook: "`mlops-infra logs kubelet --limit {{ $labels.node }}`; `kubectl get csr` lists pending certificate requests."
  - name: dns
    rules:
      - alert: CoreDNSDown
        expr: absent(up{job="coredns"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "CoreDNS does not respond"
          description: "Pods cannot resolve the names of Services."
          runbook: "`kubectl -n kube-system get pods -l k8s-app=kube-dns`; `mlops-infra smoke` tests it from every worker."
      - alert: CoreDNSErrors
        expr: >-
          sum(rate(coredns_dns_responses_total{job="coredns",rcode="SERVFAIL"}[5m]))
          / sum(rate(coredns_dns_responses_total{job="coredns"}[5m])) > 0.03
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the DNS responses are errors"
          description: "The usual cause is an upstream DNS server that does not respond to CoreDNS."
          runbook: "Check /etc/resolv.conf on the nodes, and the log of CoreDNS."
  - name: certificates
    rules:
      - alert: ControlPlaneCertificateExpiration
        expr: mlops_infra_certificate_expiry_timestamp_seconds - time() < 30 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.node }} expires in {{ $value | humanizeDuration }}"
          description: "A timer on each master should have renewed it 60 days before its end. CAs have to be renewed by hand."
          runbook: "`mlops-infra certs renew`; `mlops-infra logs renewal` has the reason."
      - alert: ControlPlaneCertificateExpiration
        expr: mlops_infra_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.node }} expires in {{ $value | humanizeDuration }}"
          description: "After that the components of the control plane cannot connect to each other."
          runbook: "`mlops-infra certs renew`; `mlops-infra logs renewal` has the reason."
      - alert: KubeClientCertificateExpiration
        expr: >-
          histogram_quantile(0.01, sum by (job, le) (rate(apiserver_client_certificate_expiration_seconds_bucket{job="apiserver"}[5m]))) < 7 * 24 * 3600
          and on (job) sum by (job) (rate(apiserver_client_certificate_expiration_seconds_count{job="apiserver"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a client of the API uses a certificate that expires soon"
          description: "It expires in {{ $value | humanizeDuration }}."
          runbook: "A user's kubeconfig (create a new one), or one of a master: `mlops-infra certs status`."
      - alert: KubeletClientCertificateExpiration
        expr: kubelet_certificate_manager_client_ttl_seconds{job="kubelet"} < 7 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the kubelet of {{ $labels.node }} has not renewed its certificate"
          description: "It expires in {{ $value | humanizeDuration }}; after that the node cannot connect to the cluster."
          runbook: "Check `kubectl get csr`, the log of the kubelet, and the log of the controller manager."
      - alert: KubeletServerCertificateExpiration
        expr: kubelet_certificate_manager_server_ttl_seconds{job="kubelet"} < 7 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the serving certificate of the kubelet of {{ $labels.node }} expires soon"
          description: "It expires in {{ $value | humanizeDuration }}; after that logs, exec and metrics of its pods fail."
          runbook: "`kubectl get csr` lists pending requests; `mlops-infra logs approver` has the reason."
      - alert: KubeletCertificateRenewalErrors
        expr: increase(kubelet_certificate_manager_client_expiration_renew_errors{job="kubelet"}[15m]) > 0 or increase(kubelet_server_expiration_renew_errors{job="kubelet"}[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the kubelet of {{ $labels.node }} fails to renew a certificate"
          description: "{{ $value | humanize }} attempts in 15 minutes."
          runbook: "`mlops-infra logs kubelet --limit {{ $labels.node }}`; `kubectl get csr`."
