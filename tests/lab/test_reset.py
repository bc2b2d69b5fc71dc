"""A platform becomes bare machines, and these a new platform."""

from __future__ import annotations

import pytest
from platform_lab import HOSTS, PlatformLab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.covers("app/nodes/reset.py", "phases/lifecycle/removal.py"),
]

TRACES = r"""
find /etc /var /opt /usr/local -xdev \( -name '*mlops-infra*' -o -name 'pvc-*' -o -name '*flannel*' \) \
  ! -path '/var/lib/dpkg/*' ! -path '/var/lib/containerd/*' ! -path '/var/lib/apt/*' ! -path '/var/log/journal/*'
for path in /etc/kubernetes/*[!s] /var/lib/etcd/* /var/lib/kubelet/* /etc/cni/net.d/* /etc/haproxy/haproxy.cfg; do
  [ ! -e "$path" ] || echo "$path"
done
grep -n mlops-infra /etc/hosts /etc/fstab 2>/dev/null
systemctl list-units --plain --no-legend --state=active,failed 'mlops-infra*' kubelet containerd haproxy keepalived \
  prometheus-node-exporter
ip -o link | grep -E 'cni0|flannel|veth|kube-'
for tool in iptables-save ip6tables-save; do $tool 2>/dev/null | grep -E 'KUBE-|FLANNEL-|CNI-'; done
nft list tables 2>/dev/null | grep -E 'mlops|kube'
ps -eo comm= | grep -E '^(kube|etcd|containerd|flanneld|haproxy|keepalived|prometheus|pause)'
apt-mark showhold
true
"""
"""Prints what must not be there on a bare machine."""


def test_nothing_is_left_and_a_new_platform_can_be_built(shipped: PlatformLab) -> None:
    lab, words = shipped, ("reset", "--yes", "--allow-volume-loss")
    old = lab.kubectl("get namespace kube-system -o jsonpath={.metadata.uid}")
    lab.kubectl("create namespace shop")
    lab.kubectl("-n shop create secret generic door --from-literal=key=sesame")
    lab("--lab", "backup", "resources")
    used = lab.run("--lab", "reset", "worker-1", "--yes")
    assert used.returncode == 1
    assert "mlops-infra workers remove worker-1" in used.stderr
    lab("lab", "fail", "power", "worker-3")
    done = lab.json(*words, rc=3, timeout=1200)
    assert done["silent"] == ["worker-3"]
    assert done["backup"]
    assert not (lab.state / "kubeconfig").exists()
    lab("lab", "heal")
    assert lab.json("reset", "worker-3", "--yes", "--allow-volume-loss")["silent"] == []
    assert {host: lab.on(host, TRACES) for host in HOSTS} == dict.fromkeys(HOSTS, "")
    assert not any(lab.json("reset", "--yes")["removed"].values()), "a second reset has nothing to do"
    answer = lab.up()
    assert answer["smoke"]["ok"]
    assert all(lab.nodes().values())
    assert lab.kubectl("get namespace kube-system -o jsonpath={.metadata.uid}") != old
    assert lab.json("plan")["empty"] is True
    # As the page about certificates replaces the CAs.
    lab.json("backup", "put-back", "-n", "shop", "--any-cluster", "--yes")
    assert "sesame" in lab.kubectl("-n shop get secret door -o go-template='{{.data.key | base64decode}}'")
    lab.kubectl("delete namespace shop")
