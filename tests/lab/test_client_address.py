"""The client's address and TLS, with both ingress controllers. Each test uses the platform as the last one left it."""

import json
import subprocess

import pytest
from failure_site import DOMAIN, KUBECTL, LB, configure, fetch
from ingress_site import no_request_is_lost
from platform_lab import wait_for, website

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers("addons/ingress", "phases/lb", "templates/haproxy"),
]

CLIENT, WORKERS = "10.110.190.1", [f"10.110.190.{number}" for number in (25, 26, 27)]
LISTS = {"office": f"{CLIENT}/32", "inside": "10.244.0.0/16,10.110.190.20/30,10.110.190.24/29,127.0.0.0/8"}


@pytest.fixture(scope="module")
def site(shipped):
    before = shipped.config.read_text()
    shipped.on("master-1", f"{KUBECTL} apply -f - <<'END'\n{website(replicas=2)}\nEND")
    shipped.kubectl("rollout status deployment/web --timeout=120s")
    for name, ranges in LISTS.items():
        note = f"--annotation nginx.ingress.kubernetes.io/whitelist-source-range={ranges}"
        shipped.kubectl(f"create ingress {name} --class nginx --rule '{name}.{DOMAIN}/*=web:80' {note}")
    yield shipped
    shipped.kubectl("delete ingress/office ingress/inside ingress/web deployment/web service/web")
    shipped.config.write_text(before)
    shipped.json("up", "--yes", "--no-smoke", "--allow-data-loss")


def up(lab, **changes):
    configure(lab.config, **changes)
    if "controller" in changes.get("ingress", ()):
        lab("--lab", "mirror", "build", timeout=1500)
    with no_request_is_lost(lab, LB):
        lab.json("up", "--yes", "--no-smoke", timeout=900)
    assert lab.json("plan")["empty"]


def answers(lab, address, scheme="http"):
    return [fetch(lab, f"{scheme}://{name}.{DOMAIN}/", "-k", through=address)[0] for name in LISTS]


def direct(lab):
    return lab.kubectl("-n ingress-nginx get service ingress-nginx-controller-lb -o jsonpath={..ingress[0].ip}")


def checks(lab):
    return [one["check"] for one in json.loads(lab.run("--lab", "--json", "doctor").stdout)["findings"]]


def assert_the_client_is_seen_and_cannot_lie(lab):
    for address in (LB, direct(lab)):
        assert answers(lab, address) == answers(lab, address, "https") == [200, 403]
    for place in (*(f"{address}/30062" for address in WORKERS), f"{direct(lab)}/80"):
        assert " 200 " not in forged(lab, "master-2", place)
    assert any(" 200 " in forged(lab, "lb-1", f"{address}/30062") for address in WORKERS)


def forged(lab, host, place):
    """The first line of the answer to a host that claims to speak for the client."""
    request = f"PROXY TCP4 {CLIENT} {LB} 1 80\\r\\nGET / HTTP/1.0\\r\\nHost: office.{DOMAIN}\\r\\n\\r\\n"
    script = f'exec 3<>/dev/tcp/{place}; printf "{request}" >&3; head -n 1 <&3'
    return lab.on(host, f"timeout 2 bash -c '{script}'", check=False)


def assert_names_are_served(lab, ca):
    logins = lab.json("monitoring", "password")
    login = ("-u", "{user}:{password}".format(**logins["login"]))
    for name, path in (("prometheus", "/-/ready"), ("alertmanager", "/api/v2/status"), ("grafana", "/api/search")):
        url, words = f"https://{name}.{DOMAIN}{path}", ("--cacert", str(ca))
        wait_for(lambda url=url, words=words: fetch(lab, url, *words, through=LB)[0] == 401, 60, 2)
        own = ("-u", f"admin:{logins['password']}") if name == "grafana" else login
        assert fetch(lab, url, *words, *own, through=LB)[0] == 200
        assert fetch(lab, url.replace("https", "http"), through=LB)[0] in (301, 308)
    assert fetch(lab, f"https://office.{DOMAIN}/", "--cacert", str(ca), through=direct(lab))[0] == 200


def test_without_the_protocol_allow_lists_are_inverted_and_doctor_says_so(site):
    wait_for(lambda: answers(site, LB) == [403, 200], 30)
    assert "ingress.allowlists" in checks(site)


def test_nginx_gets_the_address_and_names(site, tmp_path):
    up(site, lb={"ingress": {"proxy_protocol": True}}, ingress={"domain": DOMAIN})
    assert_the_client_is_seen_and_cannot_lie(site)
    (tmp_path / "ca.crt").write_text(site("--lab", "ingress", "ca"))
    assert_names_are_served(site, tmp_path / "ca.crt")
    days = {one["of"]: one["days"] for one in site.json("certs", "status")["certificates"] if one["host"] == "cluster"}
    assert days == {"names below ingress.domain": 364, "CA of ingress.domain": 3649}
    assert not {*checks(site)} - {"monitoring.targets"}


def test_traefik_takes_over_and_keeps_both(site, tmp_path):
    up(site, ingress={"controller": "traefik"}, versions={"traefik": "3.7.23"})
    wait_for(lambda: "ingress-nginx-controller" not in site.kubectl("-n ingress-nginx get pods -o name"), 60, 2)
    assert_the_client_is_seen_and_cannot_lie(site)
    (tmp_path / "ca.crt").write_text(site("--lab", "ingress", "ca"))
    assert_names_are_served(site, tmp_path / "ca.crt")


def test_the_timer_renews_the_certificate_and_clients_get_it(site):
    def serial():
        words = ("-k", "-o", "/dev/null", "-w", "%{certs}000")
        return fetch(site, f"https://office.{DOMAIN}/", *words, through=LB)[1]

    before, script = serial(), "/usr/local/lib/mlops-infra/mlops-infra-wildcard"
    site.on("master-2", f"{script} --timer")
    assert "BEGIN CERTIFICATE" in before and serial() == before
    site.on("master-2", f"sed 's/-checkend [0-9]*/-checkend 40000000/' {script} | sh -s -- --timer")
    wait_for(lambda: serial() != before, 30)
    assert "_seconds 1" in site.on("master-2", "cat /var/lib/prometheus/node-exporter/ingress-certificate.prom")
    assert site.json("plan")["empty"]


def test_the_protocol_goes_off_and_the_site_brings_its_certificate(site):
    crt, key = (site.config.with_name(name) for name in ("site.crt", "site.key"))
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=site", "-days", "90"]
    names = ["-addext", f"subjectAltName=DNS:*.{DOMAIN}"]
    subprocess.run([*request, *names, "-out", crt, "-keyout", key], check=True, capture_output=True)
    up(site, lb={"ingress": {"proxy_protocol": False}}, ingress={"tls": {"certificate": crt.name, "key": key.name}})
    assert answers(site, LB) == [403, 200]
    assert_names_are_served(site, crt)


def test_traefik_gets_the_address_on_a_running_platform(site):
    up(site, lb={"ingress": {"proxy_protocol": True}})
    assert answers(site, LB) == [200, 403]


def test_the_log_store_gets_a_name(site):
    # Beside monitoring, the start of the logs takes so much of two cores that requests time out.
    configure(site.config, monitoring={"enabled": False})
    site.json("up", "--yes", "--no-smoke", "--allow-data-loss")
    configure(site.config, logging={"store": "victorialogs"})
    site("--lab", "mirror", "build", timeout=1500)
    up(site)
    url, login = f"https://logs.{DOMAIN}/select/vmui/", site.json("logging", "password")
    wait_for(lambda: fetch(site, url, "-k", through=LB)[0] == 401, 60, 2)
    assert fetch(site, url, "-k", "-u", "{user}:{password}".format(**login), through=LB)[0] == 200
    configure(site.config, logging={"store": "none"})
    site.json("up", "--yes", "--no-smoke", "--allow-log-loss")
