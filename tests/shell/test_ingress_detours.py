"""Which Ingresses and Services a real API server admits from a team's operator."""

import json

import pytest
from api_server import needs_binaries, start_api_server
from platform_lab import wait_for
from sandbox import Sandbox

from ml_cluster import cluster
from mlops_infra.addons.policies.detours import detour_policy
from mlops_infra.addons.policies.objects import writer_settings
from mlops_infra.addons.policies.programs.rules import NGINX

pytestmark = [*needs_binaries, pytest.mark.long]

OWN = "http://login.speech.svc.cluster.local"
THEIRS = "http://web.vision.svc.cluster.local/"
REFUSED = "other teams"


def kubectl(master, words, manifest=None):
    command = f"kubectl --kubeconfig /etc/kubernetes/admin.conf -n speech {words} 2>&1"
    return master.exchange(command, json.dumps(manifest).encode()).stdout.decode()


def ingress(annotations, path="/", name="web"):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    rule = {"http": {"paths": [{"path": path, "pathType": "ImplementationSpecific", "backend": backend}]}}
    meta = {"name": name, "annotations": {NGINX + key: value for key, value in annotations.items()}}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": meta, "spec": {"rules": [rule, {}]}}


def is_admitted(master, words, manifest=None):
    answer = kubectl(master, f"--as=bob {words} --dry-run=server -o name", manifest)
    if answer.startswith(("ingress.networking.k8s.io/", "service/")):
        return True
    assert REFUSED in answer, answer
    return False


def install(master, controller):
    site = cluster(
        teams=[{"name": "vision"}, {"name": "speech"}],
        addons=[{"name": "sso", "namespace": "sso", "manifests": "x.yaml"}],
        ingress={"controller": controller, "domain": "ml.example.org"},
    )
    for manifest in detour_policy(site, writer_settings(site)):
        assert "serverside-applied" in (said := kubectl(master, "apply --server-side -f -", manifest)), said


@pytest.fixture(scope="module")
def master():
    made = Sandbox("dash")
    try:
        start_api_server(made)
        made.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf")
        kubectl(made, "create namespace speech")
        kubectl(made, "create role web --verb=* --resource=ingresses,services")
        kubectl(made, "create rolebinding web --role=web --user=bob")
        install(made, "nginx")
        wait_for(lambda: not is_admitted(made, "create -f -", ingress({"auth-url": THEIRS})), 60, 1)
        yield made
    finally:
        made.close()


@pytest.mark.parametrize(
    ("key", "admitted", "refused"),
    [
        ("auth-url", f"{OWN}:4180/check?to=$request_uri", THEIRS),
        ("auth-url", "http://login.speech.svc", "http://10.244.1.7:8000/"),
        ("auth-url", "https://proxy.sso.svc.cluster.local/", "https://login.example.org/"),
        ("auth-url", OWN, f"{OWN}.example.org/"),
        ("auth-url", f"{OWN}:80", f"{OWN}:80@10.244.1.7/"),
        ("auth-url", f"{OWN}/$request_uri", f"{OWN}$request_uri"),
        ("auth-url", f"{OWN}?host=$host", "http://$host/"),
        ("auth-url", f"{OWN}/", "http://10-244-1-7.speech.pod.cluster.local/"),
        ("mirror-target", f"{OWN}$request_uri", "http://web.vision.svc.cluster.local$request_uri"),
        ("auth-secret", "users", "vision/users"),
        ("proxy-ssl-secret", "speech/client", "vision/client"),
        ("auth-tls-secret", "speech/ca", "speech-2/ca"),
        ("fastcgi-params-configmap", "params", "vision/params"),
        ("custom-headers", "speech/headers", "vision/headers"),
        ("permanent-redirect", "https://example.org/a?b=c", "https://example.org/; more"),
        ("upstream-hash-by", "${request_uri}-text", "a} b {"),
        ("cors-allow-headers", "A, B\n", "A\nB"),
        ("auth-realm", "Members only", 'a" b'),
        ("rewrite-target", "/$2", "/a\\"),
    ],
)
def test_an_annotation_leads_only_to_what_is_the_teams_own(master, key, admitted, refused):
    assert is_admitted(master, "create -f -", ingress({key: admitted}))
    assert f"{NGINX}{key} could" in kubectl(master, "--as=bob create -f -", ingress({key: refused}))


def test_only_texts_that_get_into_the_configuration_are_limited(master):
    parsed = {"whitelist-source-range": "10.0.0.0/8,\n10.1.0.0/16", "canary-by-header-pattern": "a;b"}
    assert is_admitted(master, "create -f -", ingress(parsed, r"/v\d{1,2}(/|$)(.*)"))
    assert not is_admitted(master, "create -f -", ingress({}, "/a { more }"))
    assert not is_admitted(master, "create -f -", ingress({"auth-proxy-set-headers": "headers"}))


def test_no_service_becomes_another_name(master):
    assert "created" in kubectl(master, "--as=bob create service clusterip plain --tcp=80")
    assert not is_admitted(master, "create service externalname alias --external-name=web.vision")
    patch = json.dumps({"spec": {"type": "ExternalName", "externalName": "web.vision"}})
    assert not is_admitted(master, f"patch service plain -p '{patch}'")


def test_what_an_administrator_has_made_can_be_kept_but_not_redirected(master):
    assert "created" in kubectl(master, "create -f -", ingress({"auth-url": THEIRS}, "/a;b", "earlier"))
    assert "created" in kubectl(master, "create service externalname earlier --external-name=db.example.org")
    for kind in ("ingress", "service"):
        assert is_admitted(master, f"annotate {kind} earlier {NGINX}ssl-redirect=false")
    assert not is_admitted(master, f"annotate ingress earlier --overwrite {NGINX}auth-url={THEIRS}more")
    assert not is_admitted(master, """patch service earlier -p '{"spec": {"externalName": "web.vision"}}'""")


def test_traefik_calls_other_hosts_where_it_checks_their_certificate(master):
    outside = ingress({"auth-url": "https://login.example.org:8443/check"})
    install(master, "traefik")
    try:
        wait_for(lambda: is_admitted(master, "create -f -", outside), 60, 1)
        assert not is_admitted(master, "create -f -", ingress({"auth-url": "http://login.example.org/check"}))
    finally:
        install(master, "nginx")
        wait_for(lambda: not is_admitted(master, "create -f -", outside), 60, 1)
