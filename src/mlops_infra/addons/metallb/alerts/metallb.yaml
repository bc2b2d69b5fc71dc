# Addresses for Services of type LoadBalancer.
groups:
  - name: metallb
    rules:
      - alert: MetalLBSpeakerDown
        expr: up{job="metallb"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "MetalLB on {{ $labels.node }} does not respond"
          description: "{{ $labels.pod }}: this node announces no addresses."
          runbook: "`mlops-infra metallb status`."
      - alert: MetalLBConfigNotLoaded
        expr: metallb_k8s_client_config_loaded_bool{job="metallb"} == 0 or metallb_k8s_client_config_stale_bool{job="metallb"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "MetalLB on {{ $labels.node }} does not load its pools"
          description: "{{ $labels.pod }} has no configuration, or an old one."
          runbook: "`mlops-infra metallb status`, and the log of {{ $labels.pod }}."
      - alert: MetalLBPoolNearlyExhausted
        expr: metallb_allocator_addresses_in_use_total{job="metallb"} / (metallb_allocator_addresses_total{job="metallb"} > 0) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the pool {{ $labels.pool }} has almost no free address"
          description: "{{ $value | humanizePercentage }} are in use."
          runbook: "`mlops-infra metallb set-pool` enlarges it."
      - alert: LoadBalancerWaitsForAddress
        expr: kube_service_spec_type{type="LoadBalancer"} unless on (namespace, service) kube_service_status_load_balancer_ingress
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the Service {{ $labels.namespace }}/{{ $labels.service }} has no address"
          description: "For five minutes: the pool is exhausted, or there is none."
          runbook: "`mlops-infra metallb status`."
