# What `mlops-infra init --ml ml.example.test --backup-to nowhere` writes for one GPU server, without its comments and
# without the parts that the tutorial does not use. `make demo-ml` builds it in the lab.
name: ml
# Kubernetes is older than in a new file: a machine without internet gets this release ready-made.
versions:
  kubernetes: "1.34.3"
  # These two are the defaults with a newer Kubernetes.
  containerd: "2.3.6"
  flannel: "0.28.11"
  # These are switched off below. A lab's mirror has them all the same, and would have to compile the defaults.
  prometheus: "2.53.3"
  alertmanager: "0.28.1"
  node_exporter: "1.9.0"
  kube_state_metrics: "2.13.0"
  grafana: "11.2.0"
  metrics_server: "0.7.2"
ssh: {user: ubuntu}
hosts:
  masters:
    - {name: master-1, address: 10.119.42.11, taints: [], gpu: nvidia}
compact: true
lb: {on_master: true}
ingress: {domain: ml.example.test}
ml: {tracking: true, queue: true, volume: 10Gi}
workbench: {enabled: true}
# A demo needs no backups. If you copy this file for real work, name a destination in `backup.copies` instead.
backup: {nowhere: true}
metallb: {enabled: false}
# A new file enables these three, and also the registry.
logging: {store: none}
monitoring: {enabled: false}
metrics: {enabled: false}
