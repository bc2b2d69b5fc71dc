# The platform of the tests of the ML services. It has the default versions, which CI builds anyway, and ingress-nginx;
# earlier releases can read it. Tests that choose Traefik get that of a new file. test_init.py has all settings of a new file.
name: ml
versions: {kubernetes: "1.34.3", traefik: "3.7.23"}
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
ingress: {domain: ml.example.test}
kubelet: {config: {imageGCHighThresholdPercent: 70, imageGCLowThresholdPercent: 60}}
ml: {tracking: true, registry: true, queue: true}
