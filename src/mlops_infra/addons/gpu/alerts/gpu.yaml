# The GPUs. gpu_* are the metrics of metrics.sh.
groups:
  - name: gpu
    rules:
      - alert: GpuLost
        expr: |
          max by (node) (gpu_cards < max_over_time(gpu_cards[1d]))
            or max by (node) (kube_node_status_allocatable{resource=~"nvidia_com_gpu.*"}
              < on (node, resource) kube_node_status_capacity{resource=~"nvidia_com_gpu.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has lost a GPU"
          description: "The driver lists fewer GPUs than during the last day, or the device plugin has marked one as unhealthy."
          runbook: "`mlops-infra doctor --only gpu`"
      - alert: GpuNeedsReset
        # The list is that of NVIDIA's Xid catalogue (docs.nvidia.com/deploy/xid-errors), as in report.py.
        expr: gpu_xid_total{xid=~"46|48|79|95|119|120|154"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "a GPU of {{ $labels.node }} has reported Xid {{ $labels.xid }}"
          description: "The GPU at {{ $labels.pci }} works again only after a reset. The alert ends with the next boot."
          runbook: "`mlops-infra doctor --only gpu` has the commands that drain and reboot the node."
      - alert: GpuTooHot
        expr: gpu_temperature_celsius > 90
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "GPU {{ $labels.gpu }} of {{ $labels.node }} has {{ $value }} °C"
          description: "It slows down, and switches off if it gets hotter."
          runbook: "Check the fans and the air flow of the machine."
      - alert: GpuHeldButIdle
        # Whole GPUs: more are held than work. Shared ones: some are held, and none works.
        expr: |
          sum by (node) (kube_pod_container_resource_requests{resource="nvidia_com_gpu"}
              and on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1)
            > sum by (node) (max_over_time(gpu_utilization_ratio[1m]) > bool 0)
          or sum by (node) (kube_pod_container_resource_requests{resource="nvidia_com_gpu_shared"}
              and on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1)
            and max by (node) (max_over_time(gpu_utilization_ratio[1m])) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "a pod on {{ $labels.node }} holds a GPU that is idle"
          description: "Nobody else can use the GPU meanwhile."
          runbook: "`mlops-infra status` names the pods that hold GPUs."
