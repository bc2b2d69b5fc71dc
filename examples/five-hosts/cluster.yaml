# What `mlops-infra init --ml ml.example.test --backup-to nowhere` writes for five hosts, without its comments.
# `make demo-ml HOSTS=5` builds it in the lab.
name: ml
# Kubernetes, Prometheus, Alertmanager and node-exporter are older than in a new file: the lab gets these ready-made.
versions:
  kubernetes: "1.34.3"
  # These three are the defaults with a newer Kubernetes.
  containerd: "2.3.6"
  flannel: "0.28.11"
  metallb: "0.16.2"
  prometheus: "2.53.3"
  alertmanager: "0.28.1"
  node_exporter: "1.9.0"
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
lb: {ingress: {proxy_protocol: true}}
ingress: {domain: ml.example.test}
ml: {tracking: true, registry: true, queue: true}
workbench: {enabled: true}
# A demo needs no backups. If you copy this file for real work, name a destination in `backup.copies` instead.
backup: {nowhere: true}
metallb: {pool: [10.119.42.100-10.119.42.110]}
