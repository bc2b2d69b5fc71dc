#!/bin/sh
# typed_by_hand.sh prepare|init|join|balance : a small cluster as people build one by hand, on hosts of the lab.
# test_adopt.py runs it as root on each host. MIRROR: the address of the lab's mirror, whose key is in KEY. ENDPOINT: the
# name of the API, which BALANCER has. MASTER and WORKER: addresses.
set -eu
export DEBIAN_FRONTEND=noninteractive
grep -q " $ENDPOINT\$" /etc/hosts || echo "$BALANCER $ENDPOINT" >>/etc/hosts
. /etc/os-release
if [ ! -e /etc/apt/sources.list.d/company.list ]; then
  mkdir -p /etc/apt/keyrings
  printf '%s\n' "$KEY" >/etc/apt/keyrings/company.asc
  echo "deb [signed-by=/etc/apt/keyrings/company.asc] http://$MIRROR:8080/apt/$VERSION_CODENAME ./" >/etc/apt/sources.list.d/company.list
  apt-get -q update
fi
case $1 in
prepare)
  # The mirror may also hold containerd 2, whose default configuration the edits below do not match.
  apt-get -qy install --no-install-recommends "containerd.io=1.7.27*" "kubelet=1.31.4-*" "kubeadm=1.31.4-*" "kubectl=1.31.4-*" conntrack iptables
  mkdir -p /etc/systemd/system/containerd.service.d
  printf '[Service]\nLimitNOFILE=%s\n' "$(ulimit -Hn)" >/etc/systemd/system/containerd.service.d/company.conf
  containerd config default | sed -e 's/SystemdCgroup = false/SystemdCgroup = true/' \
    -e 's/restrict_oom_score_adj = false/restrict_oom_score_adj = true/' \
    -e 's|config_path = ""|config_path = "/etc/containerd/certs.d"|' \
    -e 's|sandbox_image = .*|sandbox_image = "registry.k8s.io/pause:3.10"|' >/etc/containerd/config.toml
  for registry in registry.k8s.io ghcr.io docker.io quay.io; do
    mkdir -p "/etc/containerd/certs.d/$registry"
    printf '[host."http://%s:5000/v2/%s"]\n  capabilities = ["pull", "resolve"]\n  override_path = true\n' "$MIRROR" "$registry" \
      >"/etc/containerd/certs.d/$registry/hosts.toml"
  done
  systemctl daemon-reload
  systemctl restart containerd
  echo net.ipv4.ip_forward=1 >/etc/sysctl.d/company.conf
  sysctl -qp /etc/sysctl.d/company.conf
  ;;
init)
  cat >/root/init.yaml <<K
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{token: "abcdef.0123456789abcdef"}]
localAPIEndpoint: {advertiseAddress: $MASTER}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.31.4
controlPlaneEndpoint: $ENDPOINT:6443
apiServer: {certSANs: [old-api.example.test]}
networking: {podSubnet: 10.42.0.0/16, serviceSubnet: 10.43.0.0/16}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failSwapOn: false
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "0%", nodefs.inodesFree: "0%", imagefs.available: "0%"}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
conntrack: {maxPerCore: 0}
K
  kubeadm init --config /root/init.yaml --ignore-preflight-errors=all
  ;;
join)
  kubeadm join "$ENDPOINT:6443" --token abcdef.0123456789abcdef --discovery-token-unsafe-skip-ca-verification --ignore-preflight-errors=all
  ;;
balance)
  apt-get -qy install --no-install-recommends haproxy
  cat >/etc/haproxy/haproxy.cfg <<H
# Written by hand.
global
  maxconn 1000
defaults
  mode tcp
  timeout connect 5s
  timeout client 1h
  timeout server 1h
frontend kube
  bind *:6443
  default_backend masters
backend masters
  server alpha $MASTER:6443 check
listen shop
  bind *:80
  server beta $WORKER:30080 check
listen database
  bind *:5432
  server db 192.0.2.9:5432
H
  systemctl restart haproxy
  ;;
esac
