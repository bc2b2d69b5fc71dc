# Hosts and nodes, the load balancer's host among them. `for:` is shortened by `monitoring.alert_delay`, nothing else.
groups:
  - name: nodes
    rules:
      # Warnings about workloads leave these pods out: HostDown counts them, and one event gives one message.
      - record: workload:pods_on_dead_hosts:count
        expr: >-
          count by (node, namespace, created_by_kind, created_by_name) (kube_pod_info and on (node) up{job="node-exporter"} == 0
          unless on (namespace, pod) kube_pod_status_phase{phase=~"Succeeded|Failed"} == 1)
      - alert: HostDown
        expr: up{job="node-exporter"} == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.node }} does not respond
            {{- range $i, $pods := printf "sum by (namespace) (workload:pods_on_dead_hosts:count{node=%q})" $labels.node | query | sortByLabel "namespace" }}
            {{- if $i }},{{ else }}; its pods by namespace:{{ end }} {{ $pods.Labels.namespace }} ({{ $pods.Value }}){{ end }}
          description: "node-exporter on {{ $labels.instance }} has not responded for three minutes: the host, its network or the exporter is down."
          runbook: "`mlops-infra hosts ping` tests SSH; then check power, network and console. If only the exporter is down: `mlops-infra monitoring apply`."
      - alert: KubeNodeNotReady
        expr: kube_node_status_condition{condition="Ready",status="true"} == 0 and on (node) kube_node_spec_unschedulable == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.node }} is not Ready"
          description: "The kubelet of {{ $labels.node }} has not reported a healthy node for ten minutes."
          runbook: "`mlops-infra doctor` and `mlops-infra logs kubelet --limit {{ $labels.node }}`: common causes are containerd, the network plug-in and a full disk."
      - alert: KubeNodeUnreachable
        expr: max by (node) (kube_node_spec_taint{key="node.kubernetes.io/unreachable"}) == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "the control plane cannot reach node {{ $labels.node }}"
          description: "Its kubelet does not report; its pods are started on other nodes."
          runbook: "`mlops-infra hosts ping`: the host is down, its network fails, or the kubelet cannot connect to the load balancer."
      - alert: KubeNodeReadinessFlapping
        expr: sum by (node) (changes(kube_node_status_condition{condition="Ready",status="true"}[15m])) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.node }} keeps changing between Ready and NotReady"
          description: "It changed {{ $value }} times in 15 minutes."
          runbook: "Check for memory pressure, a slow disk under containerd, or packet loss: `mlops-infra doctor`, `mlops-infra events`."
      # Each node with pods has a route to its own subnet on cni0, and all others need one to it. These metrics come
      # over the hosts' network, so they arrive without the routes.
      - alert: PodRoutesMissing
        expr: >-
          scalar(count(node_network_route_info{device="cni0",dest=~"[0-9./]+"}))
          - (count by (node) (node_network_route_info and on (dest) node_network_route_info{device="cni0",dest=~"[0-9./]+"})
          or 0 * count by (node) (node_network_routes)) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has no route to the pods of {{ $value }} other nodes"
          description: "The node stays Ready, but its pods cannot reach those pods, which may include DNS."
          runbook: "`mlops-infra doctor --fix` restarts Flannel there."
      - alert: NodeCPUHighUsage
        expr: 100 * (1 - avg by (node) (rate(node_cpu_seconds_total{job="node-exporter",mode="idle"}[5m]))) > 90
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the CPU usage of {{ $labels.node }} is {{ $value | humanize }} %"
          description: "Above 90 % for 15 minutes."
          runbook: "`kubectl top pods -A --sort-by=cpu` lists the pods; set limits, or add a worker."
      - alert: NodeMemoryHighUtilization
        expr: 100 * (1 - node_memory_MemAvailable_bytes{job="node-exporter"} / node_memory_MemTotal_bytes{job="node-exporter"}) > 90
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} uses {{ $value | humanize }} % of its memory"
          description: "Above 90 % for 15 minutes: the kernel may start to kill processes."
          runbook: "`kubectl top pods -A --sort-by=memory`; set limits, move pods, or add memory."
      - alert: NodeSystemSaturation
        expr: node_load1{job="node-exporter"} / on (node) group_left count by (node) (node_cpu_seconds_total{job="node-exporter",mode="idle"}) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the load of {{ $labels.node }} is twice its number of CPUs"
          description: "The load per CPU is {{ $value | humanize }}."
          runbook: "CPU or a slow disk: compare `iowait` in the dashboard Nodes."
      - alert: NodeMemoryMajorPagesFaults
        expr: rate(node_vmstat_pgmajfault{job="node-exporter"}[5m]) > 500
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has many major page faults"
          description: "{{ $value | humanize }} major page faults per second: memory is low."
          runbook: "As for NodeMemoryHighUtilization."
      - alert: NodeFilesystemAlmostOutOfSpace
        expr: >-
          100 * node_filesystem_avail_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""}
          / node_filesystem_size_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""} < 5
          and node_filesystem_readonly{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.mountpoint }} of {{ $labels.node }} is nearly full"
          description: "{{ $value | humanize }} % are free. The kubelet evicts pods below 15 %, or below 60 GiB of a large disk."
          runbook: "`mlops-infra doctor` names what fills a full disk, and so does `mlops-infra hosts exec --limit {{ $labels.node }} -- du -xh --max-depth=2 /var`."
      - alert: NodeFilesystemAlmostOutOfSpace
        expr: >-
          100 * node_filesystem_avail_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""}
          / node_filesystem_size_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""} < 3
          and node_filesystem_avail_bytes{job="node-exporter"} < 0.03 * 400 * 2^30
          and node_filesystem_readonly{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.mountpoint }} of {{ $labels.node }} is full"
          description: "{{ $value | humanize }} % are free; on a master etcd may stop."
          runbook: "`mlops-infra hosts exec --limit {{ $labels.node }} -- du -xh --max-depth=2 /var`, and free space now."
      - alert: NodeFilesystemSpaceFillingUp
        expr: >-
          100 * node_filesystem_avail_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""}
          / node_filesystem_size_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""} < 15
          and predict_linear(node_filesystem_avail_bytes{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""}[6h], 24*60*60) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.mountpoint }} of {{ $labels.node }} will be full within a day"
          description: "{{ $value | humanize }} % are free; the forecast is based on the last six hours."
          runbook: "Find what grows: `mlops-infra hosts exec --limit {{ $labels.node }} -- du -xh --max-depth=2 /var`."
      - alert: NodeFilesystemFilesAlmostOut
        expr: >-
          100 * node_filesystem_files_free{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""}
          / (node_filesystem_files{job="node-exporter",fstype!~"tmpfs|ramfs|overlay|squashfs",mountpoint!=""} > 0) < 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.mountpoint }} of {{ $labels.node }} has almost no inodes left"
          description: "{{ $value | humanize }} % are free: soon no file can be created, even with free space."
          runbook: "Common causes are images, or a pod that writes one file per request."
      - alert: NodeNetworkErrors
        expr: >-
          (rate(node_network_receive_errs_total{job="node-exporter"}[5m]) + rate(node_network_transmit_errs_total{job="node-exporter"}[5m]))
          / (rate(node_network_receive_packets_total{job="node-exporter"}[5m]) + rate(node_network_transmit_packets_total{job="node-exporter"}[5m])) > 0.01
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.device }} of {{ $labels.node }} loses packets"
          description: "{{ $value | humanizePercentage }} of its packets had an error in the last half hour."
          runbook: "Check cable, port and duplex mode: `ethtool -S {{ $labels.device }}` on the host."
      - alert: NodeNetworkInterfaceFlapping
        expr: changes(node_network_up{job="node-exporter",device!~"veth.*|cni.*|flannel.*|lo"}[10m]) > 4
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.device }} of {{ $labels.node }} keeps changing between up and down"
          description: "It changed {{ $value }} times in ten minutes."
          runbook: "Check cable, port, and the bonding mode of host and switch."
      - alert: NodeConntrackNearlyFull
        expr: node_nf_conntrack_entries{job="node-exporter"} / node_nf_conntrack_entries_limit{job="node-exporter"} > 0.75
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the conntrack table of {{ $labels.node }} is nearly full"
          description: "{{ $value | humanizePercentage }} is used; when it is full, new connections are dropped."
          runbook: "Raise `net.netfilter.nf_conntrack_max` under `host.sysctls` of cluster.yaml, or find the program that opens so many connections."
      - alert: NodeClockSkewDetected
        expr: >-
          (node_timex_offset_seconds{job="node-exporter"} > 0.05 and deriv(node_timex_offset_seconds{job="node-exporter"}[5m]) >= 0)
          or (node_timex_offset_seconds{job="node-exporter"} < -0.05 and deriv(node_timex_offset_seconds{job="node-exporter"}[5m]) <= 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.node }} is wrong"
          description: "It is {{ $value | humanizeDuration }} off and is not corrected: certificates and etcd depend on it."
          runbook: "`mlops-infra doctor` names the time service and its servers."
      - alert: NodeClockNotSynchronising
        expr: min_over_time(node_timex_sync_status{job="node-exporter"}[5m]) == 0 and node_timex_maxerror_seconds{job="node-exporter"} >= 16
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.node }} is not synchronised"
          description: "No time server has corrected it for some time."
          runbook: "`mlops-infra doctor` names the time service and its servers; `host.time_servers` sets them."
