# What `mlops-infra init --ml ml.example.test` writes for one server, without its comments and without the parts that the
# tutorial does not use. `make demo-ml` builds it in the lab.
name: ml
# Kubernetes is older than in a new file: a machine without internet gets this release ready-made.
versions:
  kubernetes: "1.34.3"
  containerd: "2.3.6"
  flannel: "0.28.11"
  traefik: "3.7.23"
  cloudnative_pg: "1.31.0"
  local_path: "0.0.37"
ssh: {user: ubuntu}
hosts:
  masters:
    - {name: master-1, address: 10.119.42.11, taints: []}
compact: true
network: {backend: vxlan-direct}
lb: {on_master: true}
ingress: {controller: traefik, domain: ml.example.test}
ml: {tracking: true, volume: 10Gi, quotas_count_artifacts: true}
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
backup: {schedule: {enabled: true}}
security: {encrypt_secrets: true}
metallb: {enabled: false}
# A new file enables these two, and also the registry, the queue and central logs.
monitoring: {enabled: false}
metrics: {enabled: false}
