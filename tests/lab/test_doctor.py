"""Causes real faults one after the other: the first finding must be the cause, and its remedy must work as printed.

One fault is part of `make test-lab`, all of `make test-full`. If MLOPS_INFRA_FAULTS names a file, each fault adds a
line of JSON to it, from which bench/faults.py generates docs/reference/faults.md.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest
from fault_record import FaultRecord
from platform_lab import PlatformLab, assert_exchanges, wait_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1500),
    pytest.mark.covers("doctor", "app/doctor", "addons/*/checks.py"),
    pytest.mark.independent,
]

Strike = Callable[[PlatformLab], object]


@dataclass(frozen=True)
class Fault:
    """`strike` causes the fault; the first finding must then be `check` on `host`, within `seconds`.

    `heal`: how the test removes a fault that no command can fix (a power cut); else the printed remedy is run.
    """

    name: str
    check: str
    host: str
    strike: Strike
    heal: Strike | None = None
    seconds: float = 90


def on(host: str, script: str) -> Strike:
    return lambda lab: lab.on(host, script)


def kubectl(words: str) -> Strike:
    return lambda lab: lab.kubectl(words)


def fail(kind: str, host: str) -> Strike:
    return lambda lab: lab("lab", "fail", kind, host)


def heal(lab: PlatformLab) -> None:
    lab("lab", "heal")


EXPIRED = """\
cd /etc/kubernetes/pki
openssl x509 -in apiserver.crt -x509toreq -copy_extensions copyall -signkey apiserver.key -out /root/old.csr
openssl x509 -req -in /root/old.csr -copy_extensions copyall -CA ca.crt -CAkey ca.key -set_serial 7 \
  -not_before 20240101000000Z -not_after 20250101000000Z -out apiserver.crt
rm /root/old.csr
"""


def wrong_host_key(lab: PlatformLab) -> None:
    """Pins the key of worker-2 for worker-1, so that worker-1 presents another key than the pinned one."""
    known = lab.state / "known_hosts"
    # A person reads it at the machine's own console; the lab's way in goes by the same known_hosts.
    shown = lab.on("worker-1", "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    (lab.state / "worker-1.fingerprint").write_text(shown)
    lines = [line.split() for line in known.read_text().splitlines()]
    other = {w[1]: w[2] for w in lines if w[0] == "10.110.190.26"}
    known.write_text("".join(f"{w[0]} {w[1]} {other[w[1]] if w[0] == '10.110.190.25' else w[2]}\n" for w in lines))


def trust_again(lab: PlatformLab) -> None:
    """The remedy needs the fingerprint."""
    shown = (lab.state / "worker-1.fingerprint").read_text()
    remedy = first_finding(lab)["remedy"]
    command = remedy[remedy.index("mlops-infra") :].split("   ")[0]
    lab("--lab", "--yes", *shlex.split(command)[1:], "--fingerprint", shown)


MOVE_ETCD = "mv /etc/kubernetes/manifests/etcd.yaml /root/"
MOVE_API = "mv /etc/kubernetes/manifests/kube-apiserver.yaml /root/"
BREAK_KUBELET = "echo 'x: [' >/var/lib/kubelet/config.yaml; systemctl restart kubelet; sleep 5"
MASK_KUBELET = "systemctl mask --now kubelet"
OTHER_DRIVER = "sed -i s/SystemdCgroup.*/SystemdCgroup=false/ /etc/containerd/config.toml"
EDIT = "echo '# x' >>/usr/local/lib/mlops-infra/mlops-infra-approver"

NO_KEY = "mv /home/ubuntu/.ssh/authorized_keys /home/ubuntu/.ssh/kept"
KEY_AGAIN = "mv /home/ubuntu/.ssh/kept /home/ubuntu/.ssh/authorized_keys"
NO_SUDO = "mv /etc/sudoers.d/90-installer /root/"
SUDO_AGAIN = "mv /root/90-installer /etc/sudoers.d/"
BROKEN_UNIT = "systemd-run --unit=brittle --property=Type=oneshot /bin/false || :"
RESET = "systemctl reset-failed"
HALF_INSTALLED = "sed -i '/^Package: tzdata$/,/^$/s/^Status: .*/Status: install ok unpacked/' /var/lib/dpkg/status"
ABSENT, BUSYBOX = "docker.io/library/nowhere:1", "docker.io/library/busybox:1.36.1"


def scaled_to_0(deployment: str, namespace: str) -> Strike:
    return kubectl(f"-n {namespace} scale deployment/{deployment} --replicas=0")


def pod(name: str, image: str) -> Strike:
    return kubectl(f"run {name} --image={image} --restart=Always --command -- /bin/false")


def deleted(what: str) -> Strike:
    """For findings whose remedy only shows details: deletes what caused the fault."""
    return lambda lab: lab.kubectl(f"delete {what} --now")


ADMIN = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system"
OTHER_FLAG = (
    "sed -i 's/    - --secure-port=6443/&\\n    - --profiling=false/' /etc/kubernetes/manifests/kube-apiserver.yaml"
)
WRONG_FLAG = OTHER_FLAG.replace("=false", "=perhaps")
OTHER_PORT = '[{"op": "replace", "path": "/spec/ports/0/nodePort", "value": 31999}]'
PROXY = '{"data": {"use-proxy-protocol": "true"}}'


def remove_member(lab: PlatformLab) -> None:
    """Removes master-2's member, as someone would who believes that it is lost."""
    pki = "/etc/kubernetes/pki/etcd"
    etcdctl = (
        "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system exec etcd-master-1 -- etcdctl "
        f"--endpoints=https://127.0.0.1:2379 --cacert={pki}/ca.crt --cert={pki}/healthcheck-client.crt "
        f"--key={pki}/healthcheck-client.key"
    )
    lab.on("master-1", f"{etcdctl} member remove $({etcdctl} member list | grep ' master-2,' | cut -d, -f1)")


OTHER_BACKEND = (
    "sed -i 's/server master-2 10.110.190.23:6443/server master-2 10.110.190.99:6443/' /etc/haproxy/haproxy.cfg && "
    "grep -q 190.99 /etc/haproxy/haproxy.cfg && systemctl reload haproxy"
)
LOOP = (
    f"{ADMIN} get configmap coredns -o yaml | sed 's#forward . [^ ]*#forward . 127.0.0.1#' | {ADMIN} apply -f - && "
    f"{ADMIN} rollout restart deployment/coredns"
)


def dropped(rule: str, host: str) -> dict[str, Strike]:
    """Adds a firewall rule that drops packets, and deletes it."""
    return {"strike": on(host, f"iptables -I {rule} -j DROP"), "heal": on(host, f"iptables -D {rule} -j DROP")}


FAULTS = (
    Fault("containerd stopped", "cri.up", "worker-1", on("worker-1", "systemctl stop containerd")),
    Fault("an etcd manifest moved away", "cp.manifest", "master-2", on("master-2", MOVE_ETCD)),
    Fault("kubelet stopped", "kubelet.up", "worker-2", on("worker-2", "systemctl stop kubelet")),
    Fault("kubelet's configuration broken", "kubelet.config", "master-3", on("master-3", BREAK_KUBELET)),
    Fault("kubelet masked", "kubelet.up", "worker-1", on("worker-1", MASK_KUBELET)),
    Fault("HAProxy stopped", "lb.haproxy", "lb-1", on("lb-1", "systemctl stop haproxy")),
    Fault("HAProxy's file broken by hand", "lb.config", "lb-1", on("lb-1", "echo nonsense >>/etc/haproxy/haproxy.cfg")),
    Fault("a master without power", "host.ssh", "master-2", fail("power", "master-2"), heal),
    Fault("a worker's cable pulled", "host.ssh", "worker-3", fail("cable", "worker-3"), heal),
    Fault("a disk full", "host.disk", "worker-2", fail("disk-full", "worker-2"), heal),
    Fault("swap in fstab", "host.swap", "worker-1", on("worker-1", "echo '/swap.img none swap sw 0 0' >>/etc/fstab")),
    Fault("a wrong sysctl", "host.sysctl", "worker-1", on("worker-1", "echo 0 >/proc/sys/net/ipv4/ip_forward")),
    Fault("a hold removed", "host.packages", "worker-1", on("worker-1", "apt-mark unhold kubelet")),
    Fault("time synchronisation stopped", "host.time", "master-1", on("master-1", "systemctl stop chrony")),
    Fault("containerd's file edited", "cri.config", "worker-2", on("worker-2", OTHER_DRIVER)),
    Fault("an expired certificate", "cert.expiry", "master-3", on("master-3", EXPIRED)),
    Fault("an API server's manifest moved away", "cp.manifest", "master-3", on("master-3", MOVE_API)),
    Fault("a wrong host key", "host.hostkey", "worker-1", wrong_host_key, trust_again),
    Fault("CoreDNS scaled to 0", "dns.cluster", "", kubectl("-n kube-system scale deployment/coredns --replicas=0")),
    Fault("Flannel deleted", "cni.flannel", "", kubectl("-n kube-flannel delete daemonset kube-flannel-ds")),
    Fault("kube-proxy deleted", "svc.kubeproxy", "", kubectl("-n kube-system delete daemonset kube-proxy")),
    Fault("a node cordoned", "node.cordoned", "worker-3", kubectl("cordon worker-3")),
    Fault("MetalLB's controller scaled to 0", "metallb.controller", "", scaled_to_0("controller", "metallb-system")),
    Fault("MetalLB's speakers deleted", "metallb.speaker", "", kubectl("-n metallb-system delete ds speaker")),
    Fault("no ingress controller", "ingress.up", "", scaled_to_0("ingress-nginx-controller", "ingress-nginx")),
    Fault("metrics-server scaled to 0", "metrics.server", "", scaled_to_0("metrics-server", "kube-system")),
    Fault("no provisioner", "storage.provisioner", "", scaled_to_0("local-path-provisioner", "local-path-storage")),
    Fault("a world-readable key", "pki.keys", "master-1", on("master-1", "chmod 644 /etc/kubernetes/pki/ca.key")),
    Fault("SSH key not accepted", "host.login", "worker-2", on("worker-2", NO_KEY), on("worker-2", KEY_AGAIN)),
    Fault("no sudo", "host.sudo", "worker-3", on("worker-3", NO_SUDO), on("worker-3", SUDO_AGAIN)),
    Fault("a frozen host", "host.ssh", "worker-1", fail("freeze", "worker-1"), heal),
    Fault("a failed unit", "host.units", "worker-2", on("worker-2", BROKEN_UNIT), on("worker-2", RESET)),
    Fault("an interrupted installation", "host.dpkg", "worker-1", on("worker-1", HALF_INSTALLED)),
    Fault("an image that cannot be pulled", "pods.image", "", pod("absent", ABSENT), deleted("pod absent")),
    Fault("a pod that crashes again and again", "pods.crash", "", pod("crashes", BUSYBOX), deleted("pod crashes"), 180),
    Fault("an installed script edited", "plan.drift", "", on("master-1", EDIT)),
    Fault("the tunnel filtered", "net.vxlan", "", **dropped("INPUT -p udp --dport 8472", "worker-3")),
    Fault("a kubelet's port filtered", "net.ways", "", **dropped("INPUT -p tcp --dport 10250", "worker-1")),
    Fault("DNS filtered", "dns.answer", "", **dropped("OUTPUT -p udp --dport 53", "worker-2")),
    Fault("one master's flags edited", "cp.flags", "", on("master-2", OTHER_FLAG), seconds=180),
    Fault("an invalid flag", "cp.flags", "", on("master-2", WRONG_FLAG), seconds=180),
    Fault("another node port", "ingress.nodeports", "",
          kubectl(f"-n ingress-nginx patch service ingress-nginx-controller --type json -p '{OTHER_PORT}'")),
    Fault("the PROXY protocol switched on", "ingress.proxyproto", "",
          kubectl(f"-n ingress-nginx patch configmap ingress-nginx-controller --type merge -p '{PROXY}'")),
    Fault("a disruption budget that blocks every pod", "pdb.blocked", "",
          kubectl("-n kube-system create pdb stuck --selector=k8s-app=kube-dns --min-available=2"),
          kubectl("-n kube-system delete pdb stuck")),
    Fault("a member removed from etcd", "etcd.removed", "master-2", remove_member, seconds=180),
    Fault("a wrong backend in HAProxy", "lb.config", "lb-1", on("lb-1", OTHER_BACKEND)),
    Fault("CoreDNS in a loop", "dns.loop", "", on("master-1", LOOP), seconds=180),
    Fault("MetalLB's webhook gone", "metallb.webhook", "",
          kubectl("-n metallb-system delete service metallb-webhook-service")),
)  # fmt: skip


def examined(lab: PlatformLab) -> tuple[int, dict[str, Any]]:
    """The exit code and the JSON output."""
    done = lab.run("--lab", "--json", "doctor")
    assert done.returncode in (0, 2, 3, 4), done.stderr
    return done.returncode, json.loads(done.stdout)


def first_finding(lab: PlatformLab) -> dict[str, Any]:
    _, answer = examined(lab)
    assert answer["findings"], "no finding"
    return dict(answer["findings"][0])


def is_healthy(lab: PlatformLab) -> bool:
    code, answer = examined(lab)
    return code == 0 and not answer["findings"]


def run_as_printed(lab: PlatformLab, remedy: str) -> None:
    """Runs the remedy as printed, with the options --lab and --yes."""
    for command in remedy.split(" && mlops-infra "):
        words = shlex.split(command.removeprefix("mlops-infra "))
        lab("--lab", "--yes", *words, timeout=900)


def strike_and_fix(lab: PlatformLab, *faults: Fault) -> list[dict[str, Any]]:
    """Causes the faults, waits until the first findings are their causes, runs the remedies, and waits until `doctor`
    finds nothing. Returns the findings."""
    record = FaultRecord([f.name for f in faults], removed=[f.name for f in faults if f.heal is not None])
    try:
        for fault in faults:
            fault.strike(lab)
        found = wait_for_causes(lab, faults, record)
        for finding in found:
            fault = next(f for f in faults if (f.check, f.host) == (finding["check"], finding["host"]))
            if fault.heal is not None:
                fault.heal(lab)
            else:
                run_as_printed(lab, finding["remedy"])
        wait_for(lambda: is_healthy(lab), timeout=540, every=3)
        record.healthy()
    except AssertionError:
        heal(lab)
        raise
    finally:
        record.keep()
    return found


def wait_for_causes(lab: PlatformLab, faults: tuple[Fault, ...], record: FaultRecord) -> list[dict[str, Any]]:
    """Runs `doctor` until its first findings are the faults, and returns these findings."""
    record.struck()
    wanted = {(fault.check, fault.host) for fault in faults}
    end = time.monotonic() + max(fault.seconds for fault in faults)
    while not record.correct:
        assert time.monotonic() < end, f"{record.faults}: the first findings are {record.first}"
        begun = time.monotonic()
        _, answer = examined(lab)
        found: list[dict[str, Any]] = answer["findings"][: len(faults)]
        correct = {(f["check"], f["host"]) for f in found} == wanted
        record.looked(answer["findings"], time.monotonic() - begun, correct=correct)
    return found


def by_name(name: str) -> Fault:
    return next(f for f in FAULTS if f.name == name)


def test_a_healthy_platform_has_no_finding_and_one_channel_per_host(platform: PlatformLab) -> None:
    wait_for(lambda: is_healthy(platform), timeout=240, every=3)

    def count_exchanges_of_doctor():
        code, answer = examined(platform)
        assert code == 0
        assert answer["findings"] == []
        assert answer["hosts"] == 7
        assert {a["check"] for a in answer["advice"]} >= {"version.eol", "lb.single"}
        return answer["channels"]

    assert_exchanges(count_exchanges_of_doctor, 7)


QUICK = ("containerd stopped", "HAProxy stopped", "a wrong sysctl")


@pytest.mark.parametrize("name", [QUICK[0], *(pytest.param(name, marks=pytest.mark.long) for name in QUICK[1:])])
def test_the_first_finding_is_the_cause_and_its_remedy_works(platform: PlatformLab, name: str) -> None:
    (found,) = strike_and_fix(platform, by_name(name))
    assert found["brief"] and found["cause"]


@pytest.mark.long
@pytest.mark.parametrize(
    "fault",
    [f for f in FAULTS if f.name not in QUICK],
    ids=lambda f: f.name.replace(" ", "-"),
)
def test_all_other_faults(platform: PlatformLab, fault: Fault) -> None:
    strike_and_fix(platform, fault)


PAIRS = (
    ("containerd stopped", "HAProxy stopped"),
    ("kubelet stopped", "a wrong sysctl"),
    ("an etcd manifest moved away", "a disk full"),
    ("CoreDNS scaled to 0", "a node cordoned"),
    ("a master without power", "MetalLB's speakers deleted"),
    ("swap in fstab", "an expired certificate"),
    ("a worker's cable pulled", "another node port"),
    ("containerd stopped", "no ingress controller"),
)


@pytest.mark.long
@pytest.mark.parametrize("names", PAIRS, ids=lambda names: " and ".join(names).replace(" ", "-"))
def test_two_faults_at_once_are_the_first_two_findings(platform: PlatformLab, names: tuple[str, str]) -> None:
    strike_and_fix(platform, *map(by_name, names))


@pytest.mark.long
def test_it_works_with_the_api_down_and_with_a_majority_of_the_masters_gone(platform: PlatformLab) -> None:
    platform("lab", "fail", "power", "master-2", "master-3")
    try:
        code, answer = examined(platform)
        assert code == 3
        assert {(f["check"], f["host"]) for f in answer["findings"][:2]} == {
            ("host.ssh", "master-2"),
            ("host.ssh", "master-3"),
        }
        assert "etcd.quorum" in {f["check"] for f in answer["findings"][0].get("follows", [])}
    finally:
        heal(platform)
    wait_for(lambda: is_healthy(platform), timeout=300, every=3)


@pytest.mark.long
def test_logs_and_events_work(platform: PlatformLab) -> None:
    lines = platform.json("logs", "etcd", "-n", "5")["lines"]
    assert {line["host"] for line in lines} == {"master-1", "master-2", "master-3"}
    assert all(line["at"] for line in lines)
    assert platform.json("logs", "kubelet", "--limit", "worker-1", "--since", "1h")["lines"]
    events = platform.json("events")["events"]
    assert events == sorted(events, key=lambda e: e["last"], reverse=True)
