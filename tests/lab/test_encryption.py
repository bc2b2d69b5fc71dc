"""Secrets that are encrypted in etcd, by hand or by the setting, stay readable on every master."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from instances import free_instance
from platform_lab import PlatformLab, wait_for

from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.covers("operations/encryption.py", "phases/kubeadm", "app/nodes/replace.py", "app/restore"),
    pytest.mark.independent,
]

MASTERS = {f"master-{n}": f"10.119.12.1{n}" for n in (1, 2, 3)}
HOSTS = "".join(f"    - {{name: {name}, address: {address}, taints: []}}\n" for name, address in MASTERS.items())
CLUSTER = f"""\
name: vault
ssh: {{user: ubuntu}}
hosts:
  lb: [{{name: lb-1, address: 10.119.12.10}}]
  masters:
{HOSTS}metallb: {{enabled: false}}
ingress: {{controller: none}}
storage: {{class: none}}
metrics: {{enabled: false}}
monitoring: {{enabled: false}}
"""
ON = "security: {encrypt_secrets: true}\n"
MANIFEST, KEY = "/etc/kubernetes/manifests/kube-apiserver.yaml", "/etc/kubernetes/pki/mlops-infra-encryption.yaml"
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=10s"
BY_HAND = rf"""set -e
mkdir -m 700 /etc/kubernetes/enc
cat >/etc/kubernetes/enc/enc.yaml <<END
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers: [{{aescbc: {{keys: [{{name: one, secret: {"A" * 43}=}}]}}}}, {{identity: {{}}}}]
END
sed -e 's#^    - kube-apiserver$#&\n    - --encryption-provider-config=/etc/kubernetes/enc/enc.yaml#' \
  -e 's#^    volumeMounts:$#&\n    - {{name: enc, mountPath: /etc/kubernetes/enc, readOnly: true}}#' \
  -e 's#^  volumes:$#&\n  - name: enc\n    hostPath:\n      path: /etc/kubernetes/enc#' {MANIFEST} >/etc/kubernetes/new
mv /etc/kubernetes/new {MANIFEST}
"""
"""Where Kubernetes' guide puts it: in a directory with a mount of its own."""


@pytest.fixture
def site(can_have_a_lab: None, tmp_path: Path) -> Iterator[PlatformLab]:
    """Bare hosts for a load balancer and three masters."""
    lab = PlatformLab(tmp_path / "cluster.yaml", free_instance("e"))
    lab.config.write_text(pinned_text(CLUSTER))
    try:
        lab("lab", "up", "--install", "--yes", timeout=3000)
        yield lab
    finally:
        lab.run("lab", "down", "--yes")


def up(site: PlatformLab) -> str:
    return site("--lab", "up", "--yes", "--no-smoke", timeout=1300)


def readers(site: PlatformLab, secret: str) -> list[str]:
    """The masters whose API servers return this Secret."""
    ask = f"{KUBECTL} get secret {secret} -o 'jsonpath={{.data.word}}' | grep -q ZXhhbXBsZQ"
    script = "".join(
        f"if {ask.replace(' get', f' --server https://{a}:6443 get')}; then echo {n}; fi\n" for n, a in MASTERS.items()
    )
    return site.on("master-1", script).split()


def create(site: PlatformLab, secret: str) -> None:
    site.kubectl(f"create secret generic {secret} --from-literal=word=example")


def in_etcd(site: PlatformLab, secret: str) -> str:
    pki = "/etc/kubernetes/pki/etcd"
    tls = f"--cacert {pki}/ca.crt --cert {pki}/server.crt --key {pki}/server.key"
    get = f"etcdctl {tls} get /registry/secrets/default/{secret} --print-value-only"
    return site.on("master-1", f"crictl exec $(crictl ps -q --name '^etcd$') {get} | tr -cd '[:print:]'")


def test_a_flag_added_by_hand_reaches_a_replaced_master_and_a_repaired_manifest(site: PlatformLab) -> None:
    up(site)
    assert "kubeadm's configuration lacks" not in site("--lab", "plan")
    for name in MASTERS:
        site.on(name, BY_HAND)
    runs = "pgrep -f 'kube-apiserve[r].*encryption-provider' >/dev/null && curl -sk https://127.0.0.1:6443/readyz"
    wait_for(lambda: all(site.on(name, runs, check=False) == "ok" for name in MASTERS), 240)
    create(site, "password")
    assert "--encryption-provider-config, the mount of /etc/kubernetes/enc" in " ".join(site("--lab", "plan").split())
    (finding,) = site.json("doctor", "--only", "cp.flags", rc=2)["findings"]
    replace = ("--lab", "masters", "replace", "master-2", "--allow-reset", "--yes")
    assert "encryption-provider-config" in site(*replace[:1], "--json", *replace[1:], rc=1)
    site.config.write_text(pinned_text(CLUSTER + finding["evidence"].split("`")[1] + "\n"))
    up(site)
    site.on("master-2", "echo stale >/etc/kubernetes/enc/enc.yaml")
    site(*replace, timeout=900)
    assert readers(site, "password") == [*MASTERS]

    site.on("master-3", f": >{MANIFEST}; : >/etc/kubernetes/manifests/etcd.yaml")
    assert "is empty" in site.run("--lab", "doctor", "--only", "cp.manifest").stdout
    up(site)
    wait_for(lambda: readers(site, "password") == [*MASTERS])
    assert site.json("plan")["empty"] is True


def test_a_running_platform_begins_to_encrypt(site: PlatformLab) -> None:
    up(site)
    create(site, "old")
    assert "example" in in_etcd(site, "old")
    site.config.write_text(pinned_text(CLUSTER + ON))

    # Killed when one master may write, and the others have not begun.
    site.killed("up", when=lambda events: any(e.get("operation") == "encryption-write" for e in events))
    create(site, "between")
    assert readers(site, "between") == [*MASTERS]
    said = up(site)
    for secret in ("old", "between"):
        assert in_etcd(site, secret).startswith("k8s:enc:secretbox:v1:mlops-infra:")
        assert readers(site, secret) == [*MASTERS]
    assert site.json("plan")["empty"] is True
    key = site.on("master-1", f"sed -n 's/.*secret: \"\\(.*\\)\".*/\\1/p' {KEY}").strip()
    written = [path.read_text("latin-1") for path in site.config.parent.rglob("*") if path.is_file()]
    assert len(key) == 44
    assert not any(key in text for text in (said, *written))

    site.config.write_text(pinned_text(CLUSTER))
    assert "cannot be switched off" in site.run("--lab", "--json", "up", "--yes").stdout
    site.config.write_text(pinned_text(CLUSTER + ON))
    site("--lab", "masters", "replace", "master-2", "--allow-reset", "--yes", timeout=900)
    assert readers(site, "old") == [*MASTERS]


def test_a_new_platform_encrypts_and_returns_on_bare_hosts(site: PlatformLab) -> None:
    site.config.write_text(pinned_text(CLUSTER + ON))
    up(site)
    create(site, "password")
    assert in_etcd(site, "password").startswith("k8s:enc:secretbox:")
    assert readers(site, "password") == [*MASTERS]
    bundle = site.json("backup", "etcd")["bundle"]
    site("--lab", "backup", "drill", bundle)
    site("lab", "reset", "--yes", timeout=900)
    done = site.run("--lab", "backup", "restore", bundle, "--yes", timeout=1800)
    assert done.returncode == 0, done.stdout + done.stderr
    assert readers(site, "password") == [*MASTERS]
    assert site.json("plan")["empty"] is True
