name: metallb
title: MetalLB
graphs:
  - {title: Addresses in use, unit: short, queries: {
      '{{pool}}': 'sum by (pool) (metallb_allocator_addresses_in_use_total{job="metallb"})',
      '{{pool}}: all': 'sum by (pool) (metallb_allocator_addresses_total{job="metallb"})'}}
  - {title: Announcing nodes, unit: short, queries: {
      '{{node}}': 'sum by (node) (metallb_speaker_announced{job="metallb"})'}}
  - {title: Components up, unit: short, number: true, queries: {'': 'sum(up{job="metallb"})'}}
  - {title: ARP requests answered, unit: pps, queries: {
      '{{node}}': 'sum by (node) (rate(metallb_layer2_responses_sent[5m])) or sum by (node) (up{job="metallb"} * 0)'}}
  - {title: Configuration, unit: short, queries: {
      '{{node}} loaded': 'min by (node) (metallb_k8s_client_config_loaded_bool{job="metallb"})',
      '{{node}} stale': 'max by (node) (metallb_k8s_client_config_stale_bool{job="metallb"})'}}
