"""A master that joins gets the files that the seed's control plane names: both scripts, with a real kubectl."""

import pytest
from products import KUBECTL
from sandbox import Sandbox, needs_root

from kubeadm_manifests import manifest
from mlops_infra.core import Secret
from mlops_infra.engine.protocol.wire import ASK_COMMAND
from mlops_infra.errors import InfraError
from mlops_infra.operations.kubeadm import Joiner, kubeadm_join
from mlops_infra.phases.kubeadm.defaults import DEFAULT_PATHS
from mlops_infra.phases.kubeadm.manifests import COMPONENTS

pytestmark = [needs_root, pytest.mark.skipif(not KUBECTL, reason="the lab has built no kubectl here yet")]

JOINER = Joiner("new", "10.0.0.12", "master", "https://api", {"controlPlane": {}}, own_paths=DEFAULT_PATHS)
JOIN = kubeadm_join(JOINER, seed="seed", kubernetes="1.31.4")
MINTED = {name: Secret("none") for name in ("member", "token", "ca", "certificate_key")}
PKI = "/etc/kubernetes/pki"
FLAGS = (
    "encryption-provider-config=/in/enc.yaml", f"oidc-ca-file={PKI}/oidc.crt", f"tls-cert-file={PKI}/apiserver.crt",
    "audit-log-path=/etc/kubernetes/audit.log", "etcd-prefix=/registry",
)  # fmt: skip
MOUNTS = (("/srv/enc", "/in"), (PKI, PKI), ("/etc/kubernetes", "/etc/kubernetes"))


@pytest.fixture
def host():
    """A seed. Its kubectl is real for manifests, and answers from /tmp/configuration for the API."""
    box = Sandbox("dash")
    kubectl = f'#!/bin/sh\ncase $1 in label) exec {KUBECTL} "$@" ;; *) cat /tmp/configuration ;; esac\n'
    box.exchange("cat >/usr/local/bin/kubectl; chmod +x /usr/local/bin/kubectl", kubectl.encode())
    box.run(f"mkdir -p /etc/kubernetes/manifests {PKI} /srv/enc/more; umask 077; cd /etc/kubernetes")
    for part in COMPONENTS:
        text = manifest(part, *FLAGS, mounts=MOUNTS) if part == "kube-apiserver" else manifest(part)
        box.exchange(f"cat >/etc/kubernetes/manifests/{part}.yaml", text.encode())
    files = "/srv/enc/enc.yaml /srv/enc/more/b pki/oidc.crt pki/apiserver.crt admin.conf audit.log"
    box.run(f"umask 077; cd /etc/kubernetes; for file in {files}; do echo seed >$file; done")
    box.run("echo '- name: encryption-provider-config' >/tmp/configuration")
    yield box
    box.close()


def script_for_new_master(host):
    reply = host.exchange(ASK_COMMAND, JOIN.inputs[1].script.encode())
    assert reply.rc == 0, reply.stderr
    pairs = (line.partition("=") for line in reply.stdout.decode().splitlines())
    return JOIN.script(MINTED | {name: Secret(value) for name, _, value in pairs})


def join(host, script, before=":"):
    """The host becomes the new master, up to the moment at which kubeadm begins."""
    host.run(f"rm -r /etc/kubernetes /srv/enc; mkdir -p /run/mlops-infra; {before}")
    for file in script.files:
        host.exchange(f"cat >{file.path}", file.content)
    return host.exchange("sh -eus", script.text.partition("kubeadm config validate")[0].encode())


def test_it_gets_the_named_files_and_nothing_of_the_seed_itself(host):
    assert join(host, script_for_new_master(host)).rc == 0
    listed = host.run("find /etc/kubernetes /srv/enc /run/mlops-infra -type f -printf '%p %m\\n' | sort")
    assert listed.splitlines() == [f"{PKI}/oidc.crt 600", "/srv/enc/enc.yaml 600", "/srv/enc/more/b 600"]


def test_its_own_files_stay_but_another_key_does_not(host):
    before = f"mkdir -p {PKI} /srv/enc; echo own >{PKI}/oidc.crt; echo own >/srv/enc/enc.yaml"
    assert join(host, script_for_new_master(host), before).rc == 0
    assert host.run(f"cat {PKI}/oidc.crt /srv/enc/enc.yaml /srv/enc/enc.yaml.old").split() == ["own", "seed", "own"]


def test_what_is_too_large_must_be_there(host):
    host.run("head -c 5M /dev/zero >/srv/enc/large")
    reply = join(host, script_for_new_master(host))
    assert reply.rc == 1
    assert b"ssh seed sudo tar -C / -chf - /srv/enc | ssh new sudo tar" in reply.stdout


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        ("echo 'kind: x' >/tmp/configuration", "kubeadm's configuration does not yet"),
        ("rm /srv/enc/enc.yaml", "/srv/enc/enc.yaml is missing"),
        (": >/etc/kubernetes/manifests/kube-apiserver.yaml", "cannot be read"),
    ],
)
def test_it_does_not_join_without_the_key(host, fault, why):
    host.run(fault)
    with pytest.raises(InfraError) as refused:
        script_for_new_master(host)
    assert why in refused.value.cause
