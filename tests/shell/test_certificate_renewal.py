"""New certificates for a master, as `certs renew` and its timer make them. kubeadm and openssl are real; servers,
containers and the kubelet are stand-ins."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest
from products import KUBEADM
from sandbox import Sandbox, needs_root

from mlops_infra.core import Operation, OperationState, Secret, scaled
from mlops_infra.operations.certificates import Renewal, kubelet_certificate, renewal_script

pytestmark = [needs_root, pytest.mark.skipif(not KUBEADM, reason="the lab has built no Kubernetes here yet")]
ADDRESS = "192.0.2.9"
OTHERS = ("https://other:6443",)
CONTROLLERS = "stop kube-controller-manager-1\nstop kube-scheduler-1\n"
API_SERVER = "stop kube-apiserver-1\n"
YEAR = timedelta(days=365)
CONFIG = f"""
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: {ADDRESS}}}
nodeRegistration: {{name: m1, criSocket: "unix:///none"}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.31.4
encryptionAlgorithm: ECDSA-P256
"""
STAND_INS = {
    # Servers present the certificate of their file, or what a test has put into /tmp/old.
    "openssl": """#!/bin/sh
[ "$1" = s_client ] || exec /usr/bin/openssl "$@"
case $3 in *:6443) file=apiserver ;; *:2379) file=etcd/server ;; *:2380) file=etcd/peer ;; esac
cat /tmp/old 2>/dev/null || cat /etc/kubernetes/pki/$file.crt
""",
    # Containers have a number as their ID. The next one starts at once.
    "ctr": """#!/bin/sh
case "$3 $4" in
'containers ls') name=${6#*container.name?==}; for n in 1 2; do echo "${name%%,*}-$n"; done ;;
'tasks ls') for name in kube-apiserver kube-controller-manager kube-scheduler; do
  echo "$name-$(cat "/tmp/$name" 2>/dev/null || echo 1)    77    RUNNING"; done ;;
'tasks kill')
  [ "$5" = --signal ] && shift 2 || [ ! -e /tmp/watched ] || exit 0
  echo "stop $5" >>/tmp/calls; echo 2 >"/tmp/${5%-*}" ;;
esac
""",
    "kubectl": "#!/bin/sh\ncase $4 in *other*) [ -e /tmp/other ] ;; *) [ ! -e /tmp/down ] ;; esac\n",
    "ps": "#!/bin/sh\ncat /tmp/age 2>/dev/null || echo '  60'\n",
    "systemctl": '#!/bin/sh\necho "$*" >>/tmp/calls; rm -f /tmp/down\n',
}


@pytest.fixture
def master() -> Iterator[Sandbox]:
    made = Sandbox("dash")
    try:
        for name, text in STAND_INS.items():
            made.exchange(f"cat >/usr/local/bin/{name}; chmod 755 /usr/local/bin/{name}", text.encode())
        made.exchange("cat >/tmp/kubeadm.yaml", CONFIG.encode())
        made.run(
            f"ln -sf {KUBEADM} /usr/local/bin/kubeadm; rm -rf /etc/kubernetes; touch /tmp/calls"
            "; for part in certs kubeconfig; do kubeadm init phase $part all --config /tmp/kubeadm.yaml; done; sleep 1"
        )
        yield made
    finally:
        made.close()


def state(master: Sandbox, operation: Operation) -> tuple[OperationState, str]:
    status = operation.status(master.observe(operation.probes))
    return status.state, status.reason


def run(master: Sandbox, operation: Operation) -> tuple[int, str]:
    reply = master.exchange("sh -s", f"set -eu\n{operation.script({}).text}".encode())
    return reply.rc, reply.stdout.decode()


def test_what_ends_before_the_limit_is_renewed_and_then_used(master: Sandbox) -> None:
    later = Renewal("m1", ADDRESS, 6443, datetime.now(UTC) + timedelta(days=60))
    assert state(master, later.renew())[0] is state(master, later.use())[0] is OperationState.DONE

    renewal = Renewal("m1", ADDRESS, 6443, datetime.now(UTC) + YEAR)
    pending, reason = state(master, renewal.renew())
    assert pending is OperationState.PENDING
    assert ", 10 more before " in reason, "seven files and four kubeconfigs"
    names = "openssl x509 -in /etc/kubernetes/pki/apiserver.crt -noout -ext subjectAltName"
    before = master.run(names)
    assert run(master, renewal.renew())[0] == 0
    assert state(master, renewal.renew())[0] is OperationState.DONE
    assert master.run(names) == before
    assert state(master, later.use())[0] is OperationState.PENDING, "also for a run that continues this one"

    assert run(master, renewal.use()) == (0, "")
    assert state(master, renewal.use())[0] is OperationState.DONE
    assert master.run("cat /tmp/calls") == CONTROLLERS

    assert state(master, later.restart())[0] is OperationState.PENDING
    assert run(master, renewal.restart()) == (0, "")
    assert state(master, renewal.restart())[0] is OperationState.DONE
    assert master.run("cat /tmp/calls") == CONTROLLERS + API_SERVER


def test_an_api_server_that_could_not_start_is_tried_at_once(master: Sandbox) -> None:
    master.run("touch /tmp/down")
    renewal = Renewal("m1", ADDRESS, 6443, datetime.now(UTC) + YEAR)
    assert run(master, renewal.use()) == (0, "")
    assert master.run("head -n 2 /tmp/calls") == f"{API_SERVER}restart kubelet\n"


def test_an_api_server_that_waits_for_its_watches_is_killed(master: Sandbox) -> None:
    master.run("touch /tmp/watched")
    assert run(master, Renewal("m1", ADDRESS, 6443, datetime.now(UTC)).restart()) == (0, "")
    assert master.run("cat /tmp/calls") == API_SERVER


def test_a_server_with_its_old_certificate_stops_the_run(master: Sandbox) -> None:
    master.run("cp /etc/kubernetes/pki/apiserver.crt /tmp/old")
    renewal = Renewal("m1", ADDRESS, 6443, datetime.now(UTC) + YEAR)
    assert run(master, renewal.renew())[0] == 0
    use = renewal.use().script({}).text.replace("+ 240", "+ 2")
    reply = master.exchange("sh -s", f"set -eu\n{use}".encode())
    assert (reply.rc, reply.stdout) == (
        1,
        b"the API server or etcd of this master does not use its new certificate\n",
    )
    assert master.run("cat /tmp/calls") == ""
    assert state(master, renewal.use())[0] is OperationState.PENDING


def test_a_kubelet_gets_a_new_certificate_only_after_its_own_has_expired(master: Sandbox) -> None:
    operation = kubelet_certificate("w1", "m1")
    assert state(master, operation)[0] is OperationState.DONE, "it has not joined yet"
    (signed,) = operation.inputs

    def renewed() -> str:
        reply = master.exchange("sh -s", f"set -eu\n{signed.script}".encode())
        name, _, value = reply.stdout.decode().strip().partition("=")
        script = operation.script({name: Secret(value)})
        result = master.send(master.batch(script=script))
        assert result.ok, result.failure
        return master.run("openssl x509 -in /var/lib/kubelet/pki/kubelet-client-current.pem -noout -subject -purpose")

    shown = renewed()
    assert "O = system:nodes, CN = system:node:w1" in shown.replace("=", " = ").replace("  ", " ")
    assert "SSL client : Yes" in shown
    assert "SSL server : No" in shown
    assert state(master, operation)[0] is OperationState.DONE
    master.run(
        "cd /var/lib/kubelet/pki; pem=kubelet-client-renewed.pem"
        "; openssl x509 -in $pem -signkey $pem -days -1 -out old; cat old >$pem"
    )
    assert state(master, operation) == (OperationState.PENDING, "its own has expired or cannot be read")


def timer(master: Sandbox, days: int, others: tuple[str, ...] = ()) -> tuple[int, str]:
    """Its exit status, and all that was stopped so far."""
    script = renewal_script(ADDRESS, 6443, days, others).replace(f"+ {scaled(30)}))", "+ 1))")
    return master.exchange("sh -s", script.encode()).rc, master.run("cat /tmp/calls")


def test_the_timer_does_the_same_for_what_ends_soon(master: Sandbox) -> None:
    assert timer(master, 60) == (0, "")
    assert timer(master, 365) == (0, CONTROLLERS + API_SERVER)


@pytest.mark.long
def test_the_timer_restarts_the_last_ready_api_server_only_when_there_is_another(master: Sandbox) -> None:
    assert timer(master, 365, OTHERS) == (1, CONTROLLERS)
    master.run("touch /tmp/other")
    assert timer(master, 60, OTHERS) == (0, CONTROLLERS + API_SERVER)
    assert timer(master, 60, OTHERS) == (0, CONTROLLERS + API_SERVER), "once"


def test_a_master_with_expired_certificates_waits_for_no_other(master: Sandbox) -> None:
    master.run(
        "cd /etc/kubernetes/pki; openssl x509 -in apiserver.crt -signkey apiserver.key -days -1 -out old"
        "; mv old apiserver.crt"
    )
    assert timer(master, 60, OTHERS) == (0, CONTROLLERS + API_SERVER)


def test_the_timer_restarts_an_api_server_that_outlives_certificates_renewed_by_hand(master: Sandbox) -> None:
    master.run(f"echo {306 * 86400} >/tmp/age")
    assert timer(master, 60) == (0, API_SERVER)
