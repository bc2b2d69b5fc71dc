"""The scripts of `security.encrypt_secrets`, with a real etcd and API server. `ctr` is a stand-in that runs etcdctl."""

import json

import pytest
from api_server import SERVER, needs_binaries, start_api_server
from products import ETCDCTL
from sandbox import Sandbox

from mlops_infra.core import Secret
from mlops_infra.engine.protocol.wire import ASK_COMMAND
from mlops_infra.model.cluster import ENCRYPTION_FILE
from mlops_infra.operations.encryption import key_of, key_operation, key_probe, write_operation
from mlops_infra.phases.kubeadm.config import ENCRYPTION_ARGUMENTS
from mlops_infra.phases.kubeadm.encryption import EncryptedSecrets
from mlops_infra.render import render

pytestmark = [*needs_binaries, pytest.mark.timeout(400)]

ETCD = f"{ETCDCTL} --endpoints http://127.0.0.9:2379"
CTR = f"""#!/bin/sh
case "$3 $4" in "tasks ls") echo e 1 RUNNING ;; "containers ls") echo e ;; *) shift 16; exec {ETCD} "$@" ;; esac
"""
FLAGS = " ".join(f"--{name}={value}" for name, value in ENCRYPTION_ARGUMENTS.items())
MANIFESTS = "/etc/kubernetes/manifests"


@pytest.fixture
def host():
    box = Sandbox("dash")
    box.exchange("cat >/usr/local/bin/ctr; chmod +x /usr/local/bin/ctr", CTR.encode())
    box.run(f"mkdir -p {MANIFESTS} /etc/kubernetes/pki /run/mlops-infra")
    box.run(f"touch {MANIFESTS}/etcd.yaml {MANIFESTS}/kube-apiserver.yaml")
    yield box
    box.close()


def sh(host, text):
    return host.exchange("sh -eus", text.encode())


def script_of(host, operation):
    said = "".join(host.exchange(ASK_COMMAND, one.script.encode()).stdout.decode() for one in operation.inputs)
    return operation.script({name: Secret(v) for name, _, v in (line.partition("=") for line in said.splitlines())})


def key(host):
    return key_of(host.observe({key_probe()}))


def test_a_copy_is_the_same_key_and_replaces_none(host):
    assert key(host) is None
    sh(host, render("kubeadm/encryption-file.sh.j2") + "new_key")
    first, script = key(host), script_of(host, key_operation("b", ["a"], may_create=False))
    assert not first.writes
    for before, is_same in (
        (f": >{ENCRYPTION_FILE}", True),
        (render("kubeadm/encryption-file.sh.j2") + "new_key", False),
    ):
        sh(host, before)
        host.exchange(f"cat >{script.files[0].path}", script.files[0].content)
        assert sh(host, script.text).rc == 0
        assert (key(host) == first) is is_same
    assert host.run(f"stat -c %a {ENCRYPTION_FILE}; ls /run/mlops-infra") == "600\n"


def test_no_key_is_made_while_etcd_is_silent(host):
    host.run("rm /usr/local/bin/ctr; printf '#!/bin/sh\\nexit 1' >/usr/local/bin/ctr; chmod +x /usr/local/bin/ctr")
    assert sh(host, script_of(host, key_operation("a", ["a"], may_create=True)).text).rc == 1
    assert key(host) is None


@pytest.mark.long
def test_existing_secrets_become_encrypted_and_stay_as_they_are(host):
    sh(host, render("kubeadm/encryption-file.sh.j2") + "new_key")
    kubectl = start_api_server(host, FLAGS)
    host.run(f"sed -i 's|server: .*|server: {SERVER}|' /etc/kubernetes/admin.conf")
    secret = {"apiVersion": "v1", "kind": "Secret", "immutable": True, "stringData": {"word": "example"}}
    items = [secret | {"metadata": {"name": n, "namespace": s}} for n in "ab" for s in ("default", "kube-public")]
    host.exchange(f"{kubectl} apply -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": items}).encode())
    host.run(f"{kubectl} -n kube-system create cm kubeadm-config --from-literal=ClusterConfiguration={ENCRYPTION_FILE}")
    stored, listed = f"{ETCD} get --prefix /registry/secrets/", f"{kubectl} get secrets -A -o yaml | grep -v resourceV"
    before = host.run(listed)
    assert host.exchange(stored).stdout.count(b"k8s:enc:") == 0

    write = write_operation("a", ["a"]).script({"a.reads": Secret("same")})
    assert sh(host, write.text).rc == 0
    assert key(host).writes
    (rewrite,) = EncryptedSecrets((SERVER,)).diff(host.observe(())).actions
    host.exchange("cat >/tmp/rewrite", rewrite.script.encode())
    rewriting = host.start("sh -eu /tmp/rewrite")
    assert rewriting.wait(300) == 0, rewriting.communicate()
    raw = host.exchange(stored).stdout
    assert (raw.count(b"k8s:enc:secretbox:"), raw.count(b"example")) == (4, 0)
    assert host.run(listed) == before
    host.run(f"{kubectl} -n kube-system get configmap mlops-infra-encrypted")

    host.run(f"rm {ENCRYPTION_FILE}")
    refused = sh(host, script_of(host, key_operation("a", ["a"], may_create=True)).text)
    assert b"encrypted already" in refused.stdout
    assert key(host) is None
