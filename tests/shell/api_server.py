"""A real etcd and kube-apiserver in a sandbox, from the binaries that the lab has built."""

from __future__ import annotations

import pytest
from products import APISERVER, ETCD
from sandbox import Sandbox, needs_root

SERVER = "https://127.0.0.9:6443"
needs_binaries = [
    needs_root,
    pytest.mark.skipif(not (ETCD and APISERVER), reason="the lab has built no Kubernetes here yet"),
]

KEYS = """\
set -e
mkdir -p /etc/kubernetes/pki && cd /etc/kubernetes/pki
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -keyout ca.key -out ca.crt -subj /CN=ca
for who in server admin; do
  case $who in server) subject=/CN=server ext=subjectAltName=IP:127.0.0.9 ;;
  admin) subject=/O=system:masters/CN=admin ext=extendedKeyUsage=clientAuth ;; esac
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -CA ca.crt -CAkey ca.key \
    -keyout $who.key -out $who.crt -subj "$subject" -addext "$ext"
done
b() { base64 -w 0 "$1"; }
cat >/etc/kubernetes/admin.conf <<END
apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: $(b ca.crt)
    server: https://api.example.test:6443
  name: one
contexts:
- context:
    cluster: one
    user: admin
  name: admin@one
current-context: admin@one
kind: Config
users:
- name: admin
  user:
    client-certificate-data: $(b admin.crt)
    client-key-data: $(b admin.key)
END
"""


def start_api_server(made: Sandbox, flags: str = "") -> str:
    """Starts both, waits until the API server is ready, and returns the kubectl command for it."""
    made.run("ip link set lo up")
    made.run(f"exec 2>/tmp/openssl.log; {KEYS}")
    made.start(
        f"exec {ETCD} --data-dir /tmp/etcd --listen-client-urls http://127.0.0.9:2379 --log-level error "
        "--advertise-client-urls http://127.0.0.9:2379 --listen-peer-urls http://127.0.0.9:2380 "
        "--initial-advertise-peer-urls http://127.0.0.9:2380 --initial-cluster default=http://127.0.0.9:2380 "
        ">/tmp/etcd.log 2>&1 </dev/null"
    )
    pki = "/etc/kubernetes/pki"
    made.start(
        f"exec {APISERVER} --etcd-servers http://127.0.0.9:2379 --advertise-address 127.0.0.9 "
        f"--bind-address 127.0.0.9 --tls-cert-file {pki}/server.crt --tls-private-key-file {pki}/server.key "
        f"--client-ca-file {pki}/ca.crt --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 "
        f"--service-account-issuer https://one --service-account-key-file {pki}/ca.crt "
        f"--service-account-signing-key-file {pki}/ca.key --cert-dir /tmp/certs {flags} >/tmp/api.log 2>&1 </dev/null"
    )
    assert APISERVER is not None
    made.run(f"ln -sf {APISERVER.parent}/kubectl /usr/local/bin/kubectl")
    kubectl = f"kubectl --kubeconfig /etc/kubernetes/admin.conf --server {SERVER}"
    made.run(f"for i in $(seq 200); do {kubectl} get --raw /readyz >/dev/null 2>&1 && exit; sleep 0.2; done; exit 1")
    return kubectl


def start_controllers(made: Sandbox, *names: str) -> None:
    """Starts kube-controller-manager with only these controllers."""
    assert APISERVER is not None
    made.start(
        f"exec {APISERVER.with_name('kube-controller-manager')} --kubeconfig /etc/kubernetes/admin.conf "
        f"--master {SERVER} --controllers {','.join(names)} --leader-elect=false --secure-port 0 "
        ">/tmp/controllers.log 2>&1 </dev/null"
    )
