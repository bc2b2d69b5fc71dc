# What `mlops-infra init --ml ml.example.test` writes for five hosts, without its comments.
# `make demo-ml HOSTS=5` builds it in the lab.
name: ml
# Kubernetes, Prometheus, Alertmanager and node-exporter are older than in a new file: the lab gets these ready-made.
versions:
  kubernetes: "1.34.3"
  containerd: "2.3.6"
  flannel: "0.28.11"
  metallb: "0.16.2"
  grafana: "12.4.15"
  traefik: "3.7.23"
  cloudnative_pg: "1.31.0"
  distribution: "3.1.5"
  local_path: "0.0.37"
  metrics_server: "0.9.0"
  kube_state_metrics: "2.20.0"
  fluentd: "1.19"
ssh: {user: ubuntu}
hosts:
  lb:
    - {name: lb-1, address: 10.119.42.10}
  masters:
    - {name: master-1, address: 10.119.42.11}
  workers:
    - {name: worker-1, address: 10.119.42.21}
    - {name: worker-2, address: 10.119.42.22}
    - {name: worker-3, address: 10.119.42.23}
network: {backend: vxlan-direct}
lb: {ingress: {proxy_protocol: true}}
ingress: {controller: traefik, domain: ml.example.test}
ml: {tracking: true, registry: true, queue: true, quotas_count_artifacts: true, fair_between_people: true, idle_gpus: 2h}
workbench: {enabled: true}
kubelet:
  protect_platform: true
  config:
    systemReserved: {cpu: 100m, memory: 256Mi}
    kubeReserved: {cpu: 100m, memory: 512Mi}
    evictionHard:
      memory.available: 500Mi
      nodefs.available: 10%
      nodefs.inodesFree: 5%
      imagefs.available: 15%
      imagefs.inodesFree: 5%
    singleProcessOOMKill: true
containerd: {max_open_files: 1048576}
monitoring: {replicas: 2, login: {enabled: true}, grafana: {volume: 1Gi}}
backup: {schedule: {enabled: true}}
logging: {store: victorialogs}
security: {encrypt_secrets: true}
metallb: {pool: [10.119.42.100-10.119.42.110]}
