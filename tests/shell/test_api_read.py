"""How the API is read: with curl as with kubectl, put to a real etcd and kube-apiserver, which the lab has built."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import pytest
from api_server import SERVER, needs_binaries, start_api_server
from sandbox import Sandbox

from mlops_infra.core import ABSENT, ApiList, ApiObject, Probe, Unknown
from mlops_infra.engine.protocol.observe import ApiEndpoint, compile_observe
from mlops_infra.engine.protocol.parse import parse_answers

pytestmark = needs_binaries
NONCE = "abcdef123456"
CONFIGMAP = ApiObject("v1", "ConfigMap", "prices", "default")
ASKED: dict[ApiObject, bool] = {
    CONFIGMAP: True,
    ApiObject("v1", "Namespace", "kube-system"): True,
    ApiObject("rbac.authorization.k8s.io/v1", "ClusterRole", "system:basic-user"): True,
    ApiObject("apiextensions.k8s.io/v1", "CustomResourceDefinition", "pools.example.test"): True,
    ApiObject("v1", "ConfigMap", "nowhere", "default"): False,
    ApiObject("example.test/v1", "Pool", "nowhere", "default"): False,
    ApiObject("nobody.example.test/v1", "Pool", "nowhere", "default"): False,
}
"""Whether it is there."""
NODES = ApiList("nodes", api_version="v1")
MAPS = ApiList("configmaps", "shop=left", api_version="v1")
OBJECTS = """
{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "prices", "namespace": "default",
 "labels": {"shop": "left"}}, "data": {"apple": "1\\n==> a/7 <==\\n2"}}
{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
 "metadata": {"name": "pools.example.test"}, "spec": {"group": "example.test",
 "scope": "Namespaced", "names": {"kind": "Pool", "plural": "pools"},
 "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}
"""


@pytest.fixture(scope="module")
def master() -> Iterator[Sandbox]:
    made = Sandbox("dash")
    try:
        kubectl = start_api_server(made)
        assert made.exchange(f"{kubectl} apply -f -", OBJECTS.encode()).rc == 0
        made.run(f"{kubectl} wait --for=condition=Established crd/pools.example.test --timeout=20s")
        yield made
    finally:
        made.close()


def read(master: Sandbox, asked: list[Probe[Any]], *, server: str = SERVER) -> Mapping[Any, Any]:
    script = compile_observe(asked, NONCE, ApiEndpoint(server))
    reply = master.exchange("sh -s", script)
    assert reply.rc == 0, reply.stderr
    assert master.run("ls -d /run/mlops-infra/api.* 2>/dev/null || :") == "", "no key is left lying about"
    return dict(parse_answers(reply.stdout, asked, NONCE))


def test_curl_and_kubectl_return_the_same_objects(master: Sandbox) -> None:
    probes: list[Probe[Any]] = [*ASKED, NODES, MAPS]
    quick = read(master, probes)
    for probe, there in ASKED.items():
        assert isinstance(quick[probe], Mapping) if there else quick[probe] == ABSENT, probe
    assert quick[CONFIGMAP]["data"] == {"apple": "1\n==> a/7 <==\n2"}
    assert quick[NODES] == ()
    assert [(m["kind"], m["apiVersion"], m["metadata"]["name"]) for m in quick[MAPS]] == [("ConfigMap", "v1", "prices")]
    # Of the sandbox's own overlay, so this machine keeps its curl.
    master.run("mv /usr/bin/curl /tmp/curl")
    try:
        slow = read(master, probes)
    finally:
        master.run("mv /tmp/curl /usr/bin/curl")
    assert {p: quick[p] for p in ASKED} == {p: slow[p] for p in ASKED}
    assert quick[MAPS] == slow[MAPS]


def test_a_refused_request_never_means_that_an_object_is_absent(master: Sandbox) -> None:
    silent = read(master, [CONFIGMAP, NODES], server="https://127.0.0.9:6499")
    assert isinstance(silent[CONFIGMAP], Unknown) and "6499" in silent[CONFIGMAP].reason
    assert isinstance(silent[NODES], Unknown)
    master.run("cp /etc/kubernetes/admin.conf /tmp/kept")
    try:
        master.run(
            "cd /etc/kubernetes/pki && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 "
            "-keyout other.key -out other.crt -subj /O=system:masters/CN=other 2>/dev/null && "
            'sed -i "s/client-certificate-data:.*/client-certificate-data: $(base64 -w 0 other.crt)/; '
            's/client-key-data:.*/client-key-data: $(base64 -w 0 other.key)/" /etc/kubernetes/admin.conf'
        )
        refused = read(master, [CONFIGMAP])[CONFIGMAP]
        assert isinstance(refused, Unknown), refused
        master.run("sed -i /client-key-data/d /etc/kubernetes/admin.conf")
        assert isinstance(read(master, [CONFIGMAP])[CONFIGMAP], Unknown)
    finally:
        master.run("mv /tmp/kept /etc/kubernetes/admin.conf")
