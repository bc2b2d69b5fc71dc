"""A master's API server gets a certificate with new names, and uses it without a restart: all programs are real."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest
from api_server import SERVER, needs_binaries, start_api_server
from products import KUBEADM
from sandbox import Sandbox

from mlops_infra.core import Secret
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.kubeadm.certificates import certificates_phase
from mlops_infra.resources import GuardedCommand
from reference_platform import reference_cluster

pytestmark = needs_binaries
PKI = "/etc/kubernetes/pki"
NAMES = ["api.example.org", "*.example.net", "fd00::7"]


@pytest.fixture
def master() -> Iterator[Sandbox]:
    made = Sandbox("dash")
    try:
        start_api_server(made)
        # As on a master: the API server uses the files that kubeadm has made.
        made.run(
            f"cd {PKI}; for f in crt key; do cp server.$f apiserver.$f; ln -sf apiserver.$f server.$f; done"
            f"; ln -sf {KUBEADM} /usr/local/bin/kubeadm"
        )
        yield made
    finally:
        made.close()


def test_new_names_are_served_at_once(master: Sandbox) -> None:
    # kubeadm refuses the loopback address on which the API server of the sandbox listens.
    host = {"name": "m1", "address": "192.0.2.9"}
    cluster = reference_cluster(
        {"name": "one", "ssh": {"user": "o"}, "hosts": {"masters": [host]}, "kubeadm": {"cert_sans": NAMES}}
    )
    context = PhaseContext(Secret(""), lambda _: b"", lambda _: b"")
    (step,) = (s for s in certificates_phase(cluster, context).steps if s.host == "m1")
    (declared,) = step.resources
    assert isinstance(declared, GuardedCommand)
    certificate = replace(declared, script=declared.script.replace("192.0.2.9:6443", SERVER.removeprefix("https://")))

    old = master.run(f"cat {PKI}/apiserver.crt")
    change = master.converge(certificate)
    assert change is not None
    assert change.diff == "missing: api.one.internal 192.0.2.9 api.example.org *.example.net fd00:0:0:0:0:0:0:7"
    assert master.converge(certificate) is None

    served = master.run(
        f"openssl s_client -connect {SERVER.removeprefix('https://')} </dev/null 2>&1 | openssl x509 -text"
    )
    for name in (
        "DNS:api.one.internal",
        "DNS:kubernetes.default.svc",
        "DNS:*.example.net",
        "Address:FD00:0:0:0:0:0:0:7",
    ):
        assert name in served
    assert master.run(f"cat {PKI}/apiserver.crt.old") == old
    assert master.run(f"stat -c %a {PKI}/apiserver.key {PKI}/apiserver.crt") == "600\n644\n"
    assert "mlops-infra" not in master.run("ls /etc/kubernetes/tmp")
