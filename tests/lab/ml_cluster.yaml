# The platform of the tests of the ML services. It has the versions of the reference platform, which CI builds anyway, and
# ingress-nginx; earlier releases can read it. Tests that choose Traefik get its default. test_init.py has all defaults.
name: ml
versions:
  kubernetes: "1.34.3"
  traefik: "3.7.23"
  local_path: "0.0.30"
  metrics_server: "0.7.2"
  prometheus: "2.53.3"
  alertmanager: "0.28.1"
  node_exporter: "1.9.0"
  kube_state_metrics: "2.13.0"
  grafana: "11.2.0"
  cloudnative_pg: "1.30.2"
  distribution: "3.1.2"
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
network: {service_cidr: 10.96.0.0/16, backend: vxlan-direct}
metallb: {enabled: false}
# It causes a fifth of the load, so a test that asks Prometheus enables it.
monitoring: {enabled: false}
logging: {store: none}
ingress: {controller: nginx, domain: ml.example.test}
kubelet: {config: {imageGCHighThresholdPercent: 70, imageGCLowThresholdPercent: 60}}
ml: {tracking: true, registry: true, queue: true}
