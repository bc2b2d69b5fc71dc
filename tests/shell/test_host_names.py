"""The policy that reserves the platform's host names at a real API server, and the CA that signs them."""

import json
import shlex
import time

import pytest
from api_server import needs_binaries, start_api_server
from sandbox import Sandbox

from mlops_infra.addons.ingress.reserved import claims, policy_objects
from mlops_infra.addons.ingress.wildcard import wildcard_script
from mlops_infra.kube.objects import Object
from reference_platform import reference_cluster

pytestmark = needs_binaries
DOMAIN = "ml.example.org"
BACKEND = {"service": {"name": "web", "port": {"number": 80}}}


def cluster(controller, **more):
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.1"}]}
    parts = {"ingress": {"domain": DOMAIN, "controller": controller}, "ml": {"tracking": True}}
    return reference_cluster({"name": "site", "ssh": {"user": "o"}, "hosts": hosts, **parts | more})


def ingress(host="shop.example.org", path="/api", namespace="apps", spec=(), **annotations):
    rule = {"http": {"paths": [{"path": path, "pathType": "Prefix", "backend": BACKEND}]}}
    notes = {f"nginx.ingress.kubernetes.io/{key.replace('_', '-')}": value for key, value in annotations.items()}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": "web", "namespace": namespace, "annotations": notes},
        "spec": {"rules": [rule | ({"host": host} if host else {})], **dict(spec)},
    }


BOTH, TRAEFIK, NONE = ("nginx", "traefik"), ("traefik",), ()
REFUSED_WITH = {
    "a name of the platform": (ingress(f"mlflow.{DOMAIN}"), BOTH),
    "a page of monitoring": (ingress(f"grafana.{DOMAIN}"), BOTH),
    "a wildcard": (ingress(f"*.{DOMAIN}"), BOTH),
    "a certificate": (ingress(spec={"tls": [{"secretName": "a"}, {"hosts": [f"s3.{DOMAIN}"]}]}), BOTH),
    "an alias in capitals": (ingress(server_alias=f"a.example.org,MLflow.{DOMAIN}"), BOTH),
    "an alias after a space": (ingress(server_alias=f"a.example.org s3.{DOMAIN}"), BOTH),
    "an alias with a final dot": (ingress(server_alias=f"s3.{DOMAIN}."), BOTH),
    "a wildcard as alias": (ingress(server_alias=f"*.{DOMAIN}"), BOTH),
    "every host as alias": (ingress(server_alias="*"), BOTH),
    "a path of all hosts": (ingress(""), TRAEFIK),
    "a canary of all hosts": (ingress("", "/", canary="true"), TRAEFIK),
    "the root of all hosts": (ingress("", "/"), NONE),
    "a default backend": (ingress(spec={"rules": None, "defaultBackend": BACKEND}), NONE),
    "an empty rule": (ingress(spec={"rules": [{}], "defaultBackend": BACKEND}), NONE),
    "another name": (ingress(f"my-mlflow.{DOMAIN}", server_alias=f"s3.{DOMAIN}.example.net", canary="true"), NONE),
    "a deeper wildcard": (ingress(f"*.shop.{DOMAIN}"), NONE),
    "a wildcard certificate": (ingress(f"shop.{DOMAIN}", spec={"tls": [{"hosts": [f"*.{DOMAIN}"]}]}), NONE),
    "a part that is off": (ingress(f"registry.{DOMAIN}"), NONE),
    "the platform's own": (ingress(f"mlflow.{DOMAIN}", namespace="mlops-ml"), NONE),
}


@pytest.fixture
def master():
    made = Sandbox("dash")
    try:
        yield made
    finally:
        made.close()


@pytest.mark.parametrize("controller", BOTH)
def test_the_api_refuses_what_doctor_reports(master, controller):
    kubectl, made = start_api_server(master), cluster(controller)

    def send(command, manifest):
        return master.exchange(f"printf %s {shlex.quote(json.dumps(manifest))} | {kubectl} {command} -f -")

    def is_refused(manifest):
        reply = send("create --dry-run=server", manifest)
        assert reply.rc == 0 or f"mlflow.{DOMAIN}" in reply.stderr, reply.stderr
        return reply.rc != 0

    master.run(f"for name in apps mlops-ml; do {kubectl} create namespace $name; done")
    old = ingress(f"mlflow.{DOMAIN}")
    assert send("create", old | {"metadata": {"name": "old", "namespace": "apps", "finalizers": ["a.org/b"]}}).rc == 0
    assert [send("create", one).stderr for one in policy_objects(made)] == ["", ""]
    for _ in range(60):
        if is_refused(old):
            break
        time.sleep(0.5)
    expected = {name for name, (_, controllers) in REFUSED_WITH.items() if controller in controllers}
    assert {name for name, (one, _) in REFUSED_WITH.items() if is_refused(one)} == expected
    assert {name for name, (one, _) in REFUSED_WITH.items() if claims(made, Object(one))} == expected

    patch = f"{kubectl} -n apps patch ingress old --type=json -p "
    longer = """'[{"op": "replace", "path": "/spec/rules/0/http/paths/0/path", "value": "/api/2.0"}]'"""
    assert "reserved for the platform" in master.exchange(patch + longer).stderr
    master.run(f"{kubectl} -n apps delete ingress old --wait=false")
    master.run(patch + """'[{"op": "remove", "path": "/metadata/finalizers"}]'""")
    assert master.run(f"{kubectl} -n apps get ingress -o name") == ""


@pytest.mark.parametrize("parts", [{}, {"ml": {}, "monitoring": {"enabled": False}}])
def test_a_team_has_its_own_names_and_no_others(master, parts):
    kubectl, own = start_api_server(master), f"vision.{DOMAIN}"
    made = cluster("nginx", teams=[{"name": "vision"}, {"name": "speech"}], **parts)
    accepted = [
        ingress(own, namespace="vision", spec={"tls": [{"hosts": [own]}]}),
        ingress(f"a-b-{own}", namespace="vision", canary="true"),
        ingress(f"tele{own}"),
    ]
    refused = [
        *(ingress(host, namespace=name) for host in (own, f"a-{own}", f"*.{DOMAIN}") for name in ("apps", "speech")),
        *(ingress(host, "/", "vision") for host in ("", f"tele{own}", f"{own}.net", f"*.{own}")),
        ingress(server_alias=own.upper()),
        ingress(spec={"tls": [{"hosts": [own]}]}),
        ingress(own, namespace="vision", server_alias=f"~{own}|"),
        ingress(own, namespace="vision", spec={"defaultBackend": BACKEND}),
        ingress(own, namespace="vision", spec={"tls": [{"hosts": [f"speech.{DOMAIN}"]}]}),
    ]

    def error(manifest, option="--dry-run=server"):
        return master.exchange(f"printf %s {shlex.quote(json.dumps(manifest))} | {kubectl} create {option} -f -").stderr

    master.run(f"for name in apps vision speech; do {kubectl} create namespace $name; done")
    assert [error(one, "") for one in policy_objects(made)] == ["", ""]
    for _ in range(60):
        if error(refused[0]):
            break
        time.sleep(0.5)
    assert [(error(one), claims(made, Object(one))) for one in accepted] == [("", [])] * len(accepted)
    assert [one for one in refused if not ("is forbidden" in error(one) and claims(made, Object(one)))] == []


def test_the_ca_signs_only_servers_below_the_domain_and_is_kept(master):
    kubectl = start_api_server(master)
    script = wildcard_script(cluster("nginx")).replace("\numask", f'\nkubectl() {{ command {kubectl} "$@"; }}\numask')
    fetch = f"{kubectl} -n kube-system get secret mlops-infra-ca.{DOMAIN} -o 'jsonpath={{.data.tls\\.%s}}' | base64 -d"
    master.run(f"{kubectl} create namespace ingress-nginx")
    master.run(script)
    authority = master.run(f"{fetch % 'key'} >/tmp/ca.key; {fetch % 'crt'} | tee /tmp/ca.crt")

    def is_trusted(name, purpose="sslserver"):
        master.run(
            "cd /tmp; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA ca.crt -CAkey ca.key "
            f"-keyout leaf.key -out leaf.crt -subj /O=leaf -addext subjectAltName={name}"
        )
        return master.exchange(f"openssl verify -purpose {purpose} -CAfile /tmp/ca.crt /tmp/leaf.crt").rc == 0

    assert is_trusted(f"DNS:shop.{DOMAIN}") and not is_trusted(f"DNS:shop.{DOMAIN}", "sslclient")
    assert [name for name in ("DNS:example.net", "IP:192.0.2.7", "IP:2001:db8::7") if is_trusted(name)] == []
    master.run(script)
    assert master.run(fetch % "crt") == authority
