name: gpu
title: GPUs
graphs:
  - {title: Utilisation, unit: percentunit, queries: {'{{node}}/{{gpu}}': gpu_utilization_ratio}}
  - {title: Memory, unit: bytes, queries: {
      '{{node}}/{{gpu}}': gpu_memory_used_bytes,
      largest GPU: 'max(gpu_memory_total_bytes)'}}
  - {title: Temperature, unit: celsius, queries: {'{{node}}/{{gpu}}': gpu_temperature_celsius}}
  - {title: Power, unit: watt, queries: {'{{node}}/{{gpu}}': gpu_power_watts}}
  - {title: Xid errors since the boot, unit: short, queries: {
      '{{node}}: {{xid}}': 'sum by (node, xid) (gpu_xid_total)'}}
  - {title: Held by pods, unit: short, queries: {
      '{{namespace}}/{{pod}}': 'sum by (namespace, pod) (kube_pod_container_resource_requests{resource=~"nvidia_com_gpu.*"} and on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1)'}}
