"""A reset leaves nothing of Kubernetes and mlops-infra on a host, and everything else as it is."""

from __future__ import annotations

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.core import Unit
from mlops_infra.operations.removal import leftovers, reset_host
from mlops_infra.resources import SwapOff

pytestmark = needs_root

VOLUMES = "/srv/volumes"
OURS = (
    "/etc/kubernetes/admin.conf", "/etc/kubernetes/pki/ca.key", "/etc/kubernetes/manifests/etcd.yaml",
    "/etc/kubernetes/mlops-infra-audit-policy.yaml",
    "/var/lib/etcd/member/wal", "/var/lib/etcd/before-20260101/wal", "/var/lib/kubelet/config.yaml",
    "/etc/cni/net.d/10-flannel.conflist", "/var/lib/mlops-infra/manifest.json",
    "/var/lib/mlops-infra/backups/x.tar.age",
    f"{VOLUMES}/pvc-1_shop_data/file", "/etc/haproxy/haproxy.cfg",
)  # fmt: skip
THEIRS = (
    "/etc/kubernetes/audit-policy.yaml", f"{VOLUMES}/notes", "/var/lib/mlops-infra/removed/etc_hosts",
    "/etc/containerd/config.toml",
)  # fmt: skip
PROGRAMS = ("systemctl", "kubeadm", "crictl", "apt-mark", "swapon")


@pytest.fixture
def used(sandbox: Sandbox) -> Sandbox:
    """A host with files of both, and programs that only write down how they were called."""
    for name in PROGRAMS:
        path, log = f"/usr/bin/{name}", f'echo "{name} $*" >>/tmp/log'
        sandbox.run(f"rm -f {path} /usr/sbin/{name}; printf '#!/bin/sh\\n{log}\\n' >{path}; chmod 755 {path}")
    for path in (*OURS, *THEIRS):
        text = "# Written by mlops-infra." if path in OURS else "mine"
        sandbox.run(f"mkdir -p {path.rpartition('/')[0]}; echo '{text}' >{path}")
    sandbox.run("echo '# mlops-infra: /dev/sda2 none swap sw 0 0' >/etc/fstab")
    return sandbox


def reset(sandbox: Sandbox) -> None:
    operation = reset_host("w1", VOLUMES)
    result = sandbox.send(sandbox.batch(script=operation.script({}), verify=operation.probes))
    assert result.ok, result.operation_output
    assert operation.status(result.facts).state == "done", operation.status(result.facts)


def test_only_what_belongs_to_the_platform_is_gone(used: Sandbox) -> None:
    reset(used)
    assert used.run(f"ls -d {' '.join((*OURS, *THEIRS))} 2>/dev/null || :").split() == sorted(THEIRS)
    assert used.run("cat /etc/fstab") == "/dev/sda2 none swap sw 0 0\n"
    log = used.run("cat /tmp/log").splitlines()
    assert "systemctl -q disable --now haproxy" in log
    (unmask,) = (line for line in log if " unmask " in line)
    assert {probe.name for probe in SwapOff().probes() if isinstance(probe, Unit)} <= set(unmask.split())
    assert "systemctl -q disable --now containerd" not in log, "its configuration is not ours"
    reset(used)


@pytest.mark.parametrize("root", ["", 'root = "/srv/containerd"\n'])
def test_docker_keeps_its_containerd_and_the_place_of_its_data(used: Sandbox, root: str) -> None:
    """dockerd is a stand-in, without /var/lib/docker, as where its data is on another disk."""
    used.run("ln -s /bin/true /usr/local/bin/dockerd")
    used.exchange("cat >/etc/containerd/config.toml", f"# Written by mlops-infra, whole.\n{root}[plugins]\n".encode())
    reset(used)
    assert "containerd" not in used.run("grep ^systemctl /tmp/log")
    assert used.run("grep -s ^root /etc/containerd/config.toml || :") == root


@pytest.mark.parametrize(
    ("sign", "is_stopped"),
    [(":", True), ("ln -s /bin/true /usr/local/bin/nerdctl", False), ("mkdir /var/lib/nerdctl", False)],
)
def test_containerd_is_stopped_unless_nerdctl_uses_it(used, sign, is_stopped):
    used.run(f"{sign}; echo '# Written by mlops-infra.' >/etc/containerd/config.toml")
    reset(used)
    assert ("disable --now containerd" in used.run("cat /tmp/log")) == is_stopped


def test_only_rules_of_the_pod_network_are_gone(used: Sandbox) -> None:
    if used.exchange("iptables -w -N KUBE-SERVICES").rc:
        pytest.skip("this kernel has no iptables")
    used.run("iptables -A INPUT -p tcp --dport 22 -j ACCEPT; iptables -A FORWARD -j KUBE-SERVICES")
    reset(used)
    rules = used.run("iptables-save")
    assert "KUBE" not in rules
    assert "--dport 22 -j ACCEPT" in rules


def test_a_volume_that_is_still_mounted_is_not_emptied(used: Sandbox) -> None:
    used.run("mkdir -p /var/lib/kubelet/pods/1/data /srv/nfs; echo mine >/srv/nfs/file")
    used.run("mount --bind /srv/nfs /var/lib/kubelet/pods/1/data")
    operation = reset_host("w1", VOLUMES)
    result = used.send(used.batch(script=operation.script({}), verify=operation.probes))
    assert "/var/lib/kubelet/pods/1/data" in result.operation_output
    assert used.run("cat /srv/nfs/file") == "mine\n"
    assert leftovers(VOLUMES) in operation.probes


def test_volumes_below_an_earlier_storage_path_are_counted(used):
    old = "/var/lib/mlops-infra/volumes/pvc-2_shop_old"
    used.run(f"mkdir -p {old}")
    look = leftovers(VOLUMES)
    assert used.observe({look}).value(look).stdout.splitlines().count(old) == 1
    look = leftovers("/var/lib/mlops-infra/volumes")
    assert used.observe({look}).value(look).stdout.splitlines().count(old) == 1


def test_apt_sources_that_were_commented_out_come_back_unless_they_would_conflict(used: Sandbox) -> None:
    used.run(
        "cd /etc/apt/sources.list.d; rm -f ./*; echo '# mlops-infra: deb http://a.test/ ./' >a.list\n"
        "echo '# mlops-infra: deb [signed-by=/old] http://b.test/ ./' >b.list\n"
        "echo 'deb [signed-by=/new] http://b.test/ ./' >c.list"
    )
    reset(used)
    assert used.run("cd /etc/apt/sources.list.d; cut -c1-3 a.list b.list c.list") == "deb\n# m\ndeb\n"


PODMAN_RULES = r"""-A POSTROUTING -s 10.88.0.2/32 -m comment --comment "name: \"podman\" id: \"1\"" -j CNI-1a
-A CNI-1a ! -d 224.0.0.0/4 -j MASQUERADE
-A PREROUTING -j CNI-HOSTPORT-DNAT
"""
POD_RULES = r""":CNI-DN-2b - [0:0]
-A CNI-HOSTPORT-DNAT -m comment --comment "dnat name: \"cbr0\" id: \"2\"" -j CNI-DN-2b
-A CNI-DN-2b -p tcp -j DNAT --to-destination 10.244.0.5:80
-A FORWARD -j KUBE-SERVICES
"""


@pytest.mark.parametrize("theirs", [PODMAN_RULES, ""], ids=["with containers", "without"])
def test_podman_keeps_its_networks(used: Sandbox, theirs: str) -> None:
    """iptables-save and iptables-restore are stand-ins."""
    files = "/etc/cni/net.d/87-podman-bridge.conflist /etc/cni/net.d/shop.conflist /var/lib/cni/networks/podman/lock"
    used.run(f"mkdir -p /var/lib/cni/networks/podman /var/lib/cni/networks/cbr0; touch {files}")
    for name, script in {"iptables-save": "cat /tmp/rules", "iptables-restore": "cat >/tmp/rules"}.items():
        used.run(
            f"rm -f /usr/sbin/{name}; printf '#!/bin/sh\\n{script}\\n' >/usr/sbin/{name}; chmod +x /usr/sbin/{name}"
        )
    used.exchange("cat >/tmp/rules", f"*nat\n:CNI-HOSTPORT-DNAT - [0:0]\n{theirs}{POD_RULES}".encode())
    reset(used)
    assert used.run("ls -d /etc/cni/net.d/* /var/lib/cni/networks/*/*").split() == files.split()
    assert used.run("[ ! -e /var/lib/cni/networks/cbr0 ] && cat /tmp/rules") == (
        f"*nat\n:CNI-HOSTPORT-DNAT - [0:0]\n{theirs}" if theirs else "*nat\n"
    )
