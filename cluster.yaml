# yaml-language-server: $schema=docs/reference/cluster.schema.json
#
# A complete example: a highly available Kubernetes platform on seven hosts.
#
#     clients ──► lb-1 (HAProxy) ──► master-1 master-2 master-3     API on 6443
#                               └──► worker-1 worker-2 worker-3     HTTP and HTTPS, through NodePorts
#
# Only `name`, `ssh.user` and `hosts` are required. All other values are the defaults and can be removed, except those
# marked "site", which depend on your network, and "reference": this platform has older versions than a new one gets,
# ingress-nginx, and open node ports (`lb.ingress.proxy_protocol`, `ingress.https_only`). `mlops-infra validate` checks the
# file, `mlops-infra config show` prints it with all defaults, and docs/reference/cluster-yaml.md explains every key.

name: mlops

# The address of the API in certificates and on nodes. A DNS name is written to /etc/hosts of every node, with the address
# of the load balancer, unless `lb.external` is a name itself. Default: api.<name>.internal
control_plane_endpoint: api.mlops.internal

compact: false                    # true: while there is one node, no second copies and small CPU requests

versions:                         # reference
  kubernetes: "1.31.4"
  containerd: "1.7.27"
  flannel: "0.26.7"
  kube_router: "2.12.1"
  metallb: "0.14.8"
  ingress_nginx: "1.11.5"
  traefik: "3.7.13"               # used with ingress.controller: traefik
  local_path: "0.0.30"
  metrics_server: "0.7.2"
  prometheus: "2.53.3"
  alertmanager: "0.28.1"
  node_exporter: "1.9.0"
  kube_state_metrics: "2.13.0"
  grafana: "11.2.0"
  victorialogs: "1.52.0"
  opensearch: "3.9.0"
  elasticsearch: "8.19.14"
  fluentd: "1.18"
  cloudnative_pg: "1.30.2"
  distribution: "3.1.2"
  vllm: "0.33.0"
  llama_cpp: "b9445"

# SSH connections to the hosts. Single hosts can have other settings in their own `ssh:`.
ssh:
  user: ubuntu
  port: 22
  # identity: ~/.ssh/id_ed25519   # default: the SSH agent, then the usual files
  agent: true
  sudo: auto                      # auto | root | nopasswd | password
  # sudo_password: {env: MLOPS_SUDO_PASSWORD}   # default: you are asked once if sudo needs it
  connect_timeout: 10             # seconds
  # bastion:
  #   address: 203.0.113.10
  #   user: jump
  #   port: 22

# The name of a host becomes the name of its Kubernetes node; the hostname of the machine does not change.
hosts:
  lb:
    - {name: lb-1, address: 10.110.190.21}
  masters:
    - {name: master-1, address: 10.110.190.22}
    - {name: master-2, address: 10.110.190.23}
    - {name: master-3, address: 10.110.190.24}   # with `taints: []` a master runs applications too
  workers:
    - {name: worker-1, address: 10.110.190.25}
    - {name: worker-2, address: 10.110.190.26}
    - {name: worker-3, address: 10.110.190.27}
    # - name: gpu-1
    #   address: 10.110.190.28
    #   internal_address: 192.168.7.28   # the address inside the cluster, if it differs
    #   interface: eno2
    #   gpu: nvidia                      # or {vendor: nvidia, share: 4}
    #   labels: {room: cellar}
    #   taints: [{key: dedicated, value: gpu, effect: NoSchedule}]
    #   ssh: {user: admin, port: 2222, host_key: "SHA256:…"}

network:
  node_cidr: 10.110.190.0/24      # site: the network of the hosts; default: not checked
  pod_cidr: 10.244.0.0/16
  service_cidr: 10.96.0.0/16      # kubeadm's default, a /12, would contain 10.110.190.0/24
  cni: flannel                    # flannel | none
  backend: vxlan                  # reference; vxlan-direct, the default, and host-gw avoid the tunnel
  # policies: true                # teams' pods are closed to each other; default: yes, unless the plan says why not
  # interface: eth0               # default: the interface with the address of the node
  dns_domain: cluster.local

# HAProxy on the hosts of `hosts.lb`.
lb:
  api_port: 6443
  on_master: false                # true: HAProxy for HTTP and HTTPS on each master, for a platform without a load balancer
  stats:                          # http://lb-1:8404/stats
    port: 8404
    user: admin
    password: {generate: true}    # or {file: PATH}, {env: NAME}; generated secrets are in .mlops-infra/site/secrets/
  ingress:
    http_port: 80
    https_port: 443
    http_node_port: 32624
    https_node_port: 31316
    proxy_protocol: false         # reference; by default the ingress controller gets the address of each client, the
                                  # firewall closes the two node ports above, and HAProxy uses these:
    proxy_http_node_port: 30062
    proxy_https_node_port: 30063
  balance: roundrobin             # roundrobin | leastconn
  timeouts:
    connect: 500ms
    client: 1m
    server: 1m
    tunnel: 4h                    # kubectl exec, logs -f, port-forward
    check: 1s
  max_connections: 8000
  # external: 10.110.190.5        # an existing load balancer; `hosts.lb` must then be empty
  # vip:                          # a virtual address for two or more load balancers (keepalived)
  #   address: 10.110.190.20
  #   router_id: 51

# Addresses for Services of type LoadBalancer. Without a pool these Services stay pending.
# `mlops-infra metallb set-pool` changes the pool safely: it checks which addresses are in use.
metallb:
  pool:
    - 10.110.190.100-10.110.190.110   # site
  pools: {}                       # additional pools, for Services that request one by its name:
  #  public: {addresses: [10.110.190.120-10.110.190.125], auto_assign: false}
  enabled: true

# The ingress controller, reachable at the node ports of `lb.ingress`.
ingress:
  controller: nginx               # reference; traefik (the default) | nginx | none
  replicas: 2
  # image: registry.example/ingress-nginx:v1.11.5-patched   # for nginx
  # traefik_image: registry.example/traefik@sha256:…
  # domain: ml.example.com        # HTTPS for all names below it, also for Grafana, Prometheus, Alertmanager and the logs
  https_only: false               # reference; by default `domain` closes the node ports of monitoring and logs to the LAN
  # tls: {certificate: keys/wildcard.crt, key: keys/wildcard.key}   # default: from a CA of the platform

# Persistent volumes. With local-path a volume is a directory on the node where its pod first ran: the pod cannot move to
# another node, the requested size is not enforced, and the data is lost with the disk.
storage:
  class: local-path               # local-path | none | an existing storage class
  path: /var/lib/mlops-infra/volumes

# metrics-server, for `kubectl top` and autoscaling.
metrics:
  enabled: true

# Prometheus, Alertmanager and Grafana. `mlops-infra monitoring password` prints the password of Grafana.
monitoring:
  enabled: true
  allow_from: []                  # networks that may use their LoadBalancer addresses; default: network.node_cidr
  replicas: 2                     # a second Prometheus and a standby Grafana on other nodes
  login:                          # of Prometheus and Alertmanager
    # enabled: false              # default: on
    user: admin
    password: {generate: true}
  prometheus:
    node_port: 30900
    retention: 15d
    volume: 10Gi                  # of storage.class
    scrape_interval: 30s
  grafana:
    node_port: 30300
    user: admin
    password: {generate: true}
    volume: 1Gi                   # keeps dashboards and users that are made in its web page
  receivers: []                   # without a receiver nobody is notified of alerts
  #  - name: team
  #    severities: [critical, warning]
  #    email: {to: [ops@example.com], sender: alerts@example.com, smarthost: "mail.example.com:587",
  #            user: alerts, password: {env: MLOPS_MAIL_PASSWORD}}
  #    slack: {url: {file: secrets/slack-url}, channel: "#alerts"}
  #    pagerduty: {routing_key: {env: MLOPS_PAGERDUTY_KEY}}
  #    webhook: {url: "http://10.110.190.5:9095/alerts"}   # also msteams, discord, telegram, opsgenie, config
  #  - name: dead-man             # a service that raises an alarm when the Watchdog alert stops
  #    watchdog: true
  #    webhook: {url: {file: secrets/dead-man-url}}
  rules: []                       # additional Prometheus rules: files, folders or patterns
  dashboards: []                  # additional dashboards (JSON), likewise
  scrape: []                      # targets outside the cluster: [{name: nas, targets: ["10.110.190.5:9100"]}]
  backup_max_age: 36h
  alert_delay: 1.0

# Central logs: of all pods, and the journals of all hosts. `mlops-infra logging password` prints the password.
logging:
  store: none                     # reference; victorialogs (the default) | opensearch | elasticsearch | none
  retention: 7d
  volume: 10Gi                    # of storage.class
  node_port: 30428
  allow_from: []                  # networks that may use its LoadBalancer address; default: network.node_cidr
  user: admin
  password: {generate: true}
  # Only for opensearch and elasticsearch:
  memory: 2Gi
  logstash: false                 # between Fluentd and the store
  pipelines: []                   # files with its filters

# Services for machine learning (docs/how-to/ml.md). The first two need ingress.domain.
ml:
  tracking: false                 # MLflow: experiments and the model registry
  registry: false                 # for images
  queue: false                    # Jobs of operators wait until all their pods fit
  shares: {}                      # of their namespaces in the queue, such as {apps: 2}
  job_start_timeout: 30m          # for the images and init containers of a Job; then it is queued again
  job_start_retries: 10
  buckets: [datasets]
  volume: 100Gi                   # the limit for all objects together
  # quotas_count_artifacts: true  # the results of a team's runs count towards its `storage`
  object_store_nodes: {}          # labels of the nodes that may get an instance, such as {disk: large}
  database_volume: 10Gi
  password: {generate: true}      # of MLflow's admin
  # database: {address: db.example.com, name: mlflow, user: mlflow, password: {env: MLOPS_ML_DATABASE}}   # instead of ours
  # s3: {endpoint: "https://s3.example.com", bucket: ml, access_key: {env: MLOPS_ML_KEY}, secret_key: {env: MLOPS_ML_SECRET}}
  # shared: {nfs: "nas.example.com:/export/ml"}   # for /shared; or {path: /mnt/ml}, which all workers mount

# Teams with their own namespace, bucket, workspace in MLflow and guaranteed GPUs (docs/how-to/teams.md).
teams: []
#  - {name: vision, gpus: 4, storage: 50Gi}

# The commands `mlops run`, `notebook` and `serve` (docs/how-to/run.md). They need ml.tracking.
workbench:
  enabled: false
  cache_size: 30Gi                # of packages, models and data sets, on each node for each namespace
  # package_index: https://pypi.example.com/simple
  # hf_endpoint: https://hub.example.com
  # ca_file: site-ca.crt

# Your own Helm charts and manifests (docs/how-to/addons.md).
addons: []
#  - name: cert-manager
#    namespace: cert-manager
#    chart: {repository: "oci://quay.io/jetstack/charts", name: cert-manager, version: 1.21.3}
#    values: values/cert-manager.yaml
#  - {name: team, manifests: manifests/team/, needs: [cert-manager]}

# Settings of all hosts.
host:
  swap: "off"                     # off | keep
  time_sync: auto                 # auto: the time daemon that is installed, else timesyncd | timesyncd | chrony | none
  time_servers: []
  modules: []                     # additional kernel modules
  sysctls: {}                     # additional kernel settings; they override the defaults
  extra_packages: []
  # http_proxy: http://proxy.example.com:3128
  # proxy_for: all                # all: also alerts and backups to S3 | downloads: only packages and images
  unattended_upgrades: exclude    # exclude: they skip packages of mlops-infra | leave: not changed
  accept_expired_keys: []         # [kubernetes]: install what pkgs.k8s.io signed before its key expired

# Additional configuration of the components, merged into the generated one. Values given here take precedence.
containerd:
  config: {}
  drop_net_raw: true              # containers start without NET_RAW, with which a pod can pose as another
  # allow_signals: true           # for running nodes with Ubuntu 26.04: see `mlops-infra explain cri.signals`
kubelet:
  config: {}                      # for instance {maxPods: 200}
  extra_args: {}
  protect_platform: true          # a node that is short of memory or disk space evicts other pods first
kubeadm:
  cert_sans: []                   # additional names and addresses in the certificate of the API server, also "*.example.com"
  feature_gates: {}
  api_server_args: {}             # for instance {audit-log-maxage: "30"}
  controller_manager_args: {}
  scheduler_args: {}
  etcd_args: {}
  extra_volumes: []               # files that these flags name: [{path: /etc/kubernetes/audit.yaml}]
  kube_proxy: {}
  ignore_preflight_errors: []

# Mirrors for packages, images and files, if the hosts have no access to the public sites.
mirrors:
  apt: []
  #  - name: site
  #    url: http://10.110.190.1:8080/apt/{codename}
  #    key_file: keys/site.asc
  registries: {}                  # for instance {registry.k8s.io: "http://10.110.190.1:5000/v2/registry.k8s.io"}
  # files: http://10.110.190.1:8080/files
  # credentials: {mirror.example.com:8443: {user: robot, password: {env: MLOPS_MIRROR_PASSWORD}}}   # for the URLs above

security:
  expose_metrics: true            # control-plane metrics on 0.0.0.0; false: on 127.0.0.1
  approve_kubelet_certificates: true
  audit: false                    # true: API servers log who changed what
  # encrypt_secrets: true         # a new platform encrypts Secrets in etcd; it cannot be switched off again
  # firewall: true                # default: pods, etcd, kubelets and metrics are closed; true: node ports too
  allow_from: []                  # networks that may use the closed ports, for instance 10.110.191.0/24

# Permissions of operators (`mlops-infra access kubeconfig --role operator --for NAME`).
access:
  operator_namespaces: [apps]     # namespaces in which they deploy; created if missing
  pod_security: baseline          # Pod Security level there; with privileged an operator can become root on the nodes
  confine_pods: null              # users' pods stay off the masters and get no system priority; default: on, unless hosts are adopted

# Backups (`mlops-infra backup etcd`). Bundles are encrypted with age, for the key in .mlops-infra/site/backup-key.txt.
backup:
  # directory: /srv/backups/mlops # default: .mlops-infra/site/backups next to this file
  recipients: []                  # additional public keys (age1…) that can decrypt bundles
  keep: 14                        # bundles, snapshots of each volume, nightly dumps of the ML database
  keep_days: 90                   # a guard against a wrong clock: after a longer gap nothing is removed
  remove_by_age: false            # true: bundles older than keep_days are removed too, but never the newest
  copies: []                      # copy destinations for each new bundle
  #  - name: vault                # another host, by SSH; bundles and masters contain the key: it must not allow anything else
  #    ssh: {address: 10.110.191.5, user: keeper, port: 22, directory: /srv/backups/mlops, identity: keys/backup,
  #          host_key: "ssh-ed25519 AAAA…"}
  #  - name: cloud                # a bucket (needs mlops-infra[s3]); default endpoint: Amazon S3
  #    s3: {endpoint: "https://s3.example.org", region: us-east-1, bucket: backups, prefix: mlops/, ca_file: keys/s3-ca.crt,
  #         access_key: {env: MLOPS_S3_ACCESS_KEY}, secret_key: {file: secrets/s3}}
  #  - name: nas                  # a folder on another disk, or on a NAS that all nodes have mounted
  #    folder: {path: /mnt/nas/backups}
  nowhere: false                  # true: ML data needs no backup. A new platform with ML stores needs this or `copies`
  ml_database: true               # the masters dump MLflow's database each night, and before a migration
  schedule:                       # backups by the masters, without the workstation
    enabled: true
    calendar: "*-*-* 02:00:00"    # format: systemd.time(7), in the time zone of the masters
    delay: 15min                  # maximum random delay
  volumes:                        # local-path volumes, with restic, to the destinations of `copies`
    enabled: true
    claims: []                    # such as shop/database or "ml/*"; without this and labels: all but metrics and logs
    labels: {}
    password: {generate: true}

timeouts:
  scale: 1                        # multiplies all time limits, also kubeadm's: for slow machines and slow lines
