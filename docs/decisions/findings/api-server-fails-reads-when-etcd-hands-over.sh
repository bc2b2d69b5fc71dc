#!/usr/bin/env bash
# The guess: clients do not notice a planned `etcdctl move-leader`. All members stay up, and the etcd client in
# kube-apiserver repeats a read that fails with the gRPC code Unavailable.
#
# Seen with conda-forge's kube-apiserver 1.31.4 and etcd 3.4.16: a GET that arrives during the move gets the status 500 with
# the message "etcdserver: leader changed". It has no Retry-After header, which client-go needs to repeat a request.
#
# Needs micromamba, openssl, curl, ip, and a kernel that lets users create namespaces, or root.
set -euo pipefail
if [ "${1:-}" != inside ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  micromamba create -qy -r "$work/root" -p "$work/env" --override-channels -c conda-forge kubernetes-server=1.31.4 etcd=3.4.16 >/dev/null
  # All servers end with the namespace.
  PATH=$work/env/bin:$PATH unshare --user --map-root-user --net --pid --fork bash "$0" inside "$work"
  exit
fi
cd "$2"
ip link set lo up
at=http://127.0.0.1
for n in 1 2 3; do
  etcd --name m$n --listen-client-urls $at:300$n --advertise-client-urls $at:300$n --listen-peer-urls $at:400$n \
    --initial-advertise-peer-urls $at:400$n --initial-cluster m1=$at:4001,m2=$at:4002,m3=$at:4003 2>/dev/null &
done
openssl genrsa -out key 2048 2>/dev/null
echo 'example,reader,1,system:masters' >tokens
kube-apiserver --etcd-servers $at:3001 --cert-dir . --advertise-address 192.0.2.1 --token-auth-file tokens \
  --service-account-key-file key --service-account-signing-key-file key --service-account-issuer example 2>/dev/null &
get() { curl -sk --noproxy '*' -H 'Authorization: Bearer example' "$@"; }
url=https://127.0.0.1:6443/api/v1/namespaces/default
get -f --retry 60 --retry-delay 1 --retry-all-errors -o /dev/null $url
get -i "$url?n=[1-1000000]" >answers &
all=--endpoints=$at:3001,$at:3002,$at:3003
for _ in 1 2 3 4 5; do
  for member in $(etcdctl $all member list | cut -d, -f1); do etcdctl $all move-leader "$member" >/dev/null; done
done
sleep 1
grep -aoiE 'HTTP/2 [0-9]{3}|^retry-after|etcdserver: leader changed' answers | LC_ALL=C sort -u | tee seen
diff seen - <<'END' && echo "as described"
HTTP/2 200
HTTP/2 500
etcdserver: leader changed
END
