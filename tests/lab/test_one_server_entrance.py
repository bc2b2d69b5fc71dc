"""One server with its own HAProxy and Traefik, under default settings: allow-lists, closed ports, and raw sockets.

With MLOPS_INFRA_TEST_PLATFORM it uses a running lab of examples/train-and-serve/cluster.yaml.
"""

import json
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from failure_site import KUBECTL, configure, fetch
from ingress_site import no_request_is_lost
from ml_site import BRIDGE, DOMAIN, ml_platform, up
from platform_lab import wait_for, website

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3000),
    pytest.mark.covers(
        "addons/ingress", "model/client_address.py", "phases/host/base_spec.py", "phases/lb", "templates/haproxy"
    ),
]

EXAMPLE = Path(__file__).parents[2] / "examples/train-and-serve/cluster.yaml"
SERVER = "10.119.42.11"
LISTS = {"office": f"{BRIDGE}/32", "inside": f"10.244.0.0/16,{SERVER}/32,127.0.0.0/8"}
FORGE = f"""
import socket, sys
for port in (80, 32624, 30062):
    try:
        with socket.create_connection(("{SERVER}", port), 3) as connection:
            connection.sendall(b"PROXY TCP4 %s {SERVER} 1 80\\r\\n" % sys.argv[1].encode())
            connection.sendall(b"GET / HTTP/1.0\\r\\nHost: %s\\r\\n\\r\\n" % sys.argv[2].encode())
            print(port, connection.recv(20))
    except OSError as error:
        print(port, type(error).__name__)
"""
"""Claims to be another client at each port of the ingress, and prints the start of each answer."""
SOCKETS = """
import os, socket
socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP)
try:
    socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
except PermissionError:
    print("refused to user", os.getuid())
"""


def write_platform(lab):
    shutil.copyfile(EXAMPLE, lab.config)
    configure(
        lab.config,
        hosts={"masters": [{"name": "master-1", "address": SERVER, "taints": []}]},
        ml=None,
        workbench=None,
        monitoring={"enabled": True},
        logging={"store": "victorialogs"},
    )


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("entrance"), write=write_platform) as built:
        built.on("master-1", f"{KUBECTL} -n apps apply -f - <<'END'\n{website()}\nEND")
        for name, ranges in LISTS.items():
            note = f"--annotation nginx.ingress.kubernetes.io/whitelist-source-range={ranges}"
            built.kubectl(f"-n apps create ingress {name} --class nginx --rule '{name}.{DOMAIN}/*=web:80' {note}")
        try:
            built.kubectl("-n apps rollout status deployment/web --timeout=180s")
            yield built
        finally:
            built.kubectl("-n apps delete ingress/office ingress/inside ingress/web deployment/web service/web")


def answers(lab, scheme="http"):
    return [fetch(lab, f"{scheme}://{name}.{DOMAIN}/", "-k", through=SERVER)[0] for name in LISTS]


def in_pod(lab, program, *arguments):
    return lab.kubectl(f"-n apps exec deployment/web -- {shlex.join(['python3', '-c', program, *arguments])}")


def test_allow_lists_see_the_client(lab):
    wait_for(lambda: answers(lab) == [200, 403], 60, 2)
    assert answers(lab, "https") == [200, 403]
    at_node_port = [fetch(lab, f"http://{SERVER}:32624/", "-H", f"Host: {name}.{DOMAIN}")[0] for name in LISTS]
    assert at_node_port == [200, 403]


def test_no_client_chooses_its_address(lab):
    claim = ("-H", "X-Forwarded-For: 10.244.0.9", "-H", "X-Real-Ip: 10.244.0.9")
    assert fetch(lab, f"http://inside.{DOMAIN}/", *claim, through=SERVER)[0] == 403
    on_lan = ["ip", "netns", "exec", f"lab{lab.instance}-net", sys.executable, "-c", FORGE]
    from_lan = subprocess.check_output([*on_lan, "10.244.0.9", f"inside.{DOMAIN}"], text=True)
    from_pod = in_pod(lab, FORGE, BRIDGE, f"office.{DOMAIN}")
    for said in (from_lan, from_pod):
        assert " 200 " not in said
        # Traefik ignores the claim at the plain node port, and ingress-nginx cannot parse it.
        assert " 403 " in said or " 400 " in said


def test_a_pod_from_kubectl_has_no_raw_sockets_but_can_ping(lab):
    assert in_pod(lab, SOCKETS).strip() == "refused to user 0"


def test_monitoring_and_logs_take_passwords_only_over_https(lab):
    config = json.loads(lab("--lab", "config", "show", "--json"))
    if not config["monitoring"]["enabled"] or config["logging"]["store"] != "victorialogs":
        pytest.skip("the running lab has no monitoring or no VictoriaLogs")
    pages = {"grafana": (30300, "/api/search"), "prometheus": (30900, "/graph"), "logs": (30428, "/select/vmui/")}
    for name, (port, path) in pages.items():
        assert fetch(lab, f"http://{SERVER}:{port}{path}")[0] == 0
        assert fetch(lab, f"https://{name}.{DOMAIN}{path}", "-k", through=SERVER)[0] == 401
    status = json.loads(lab.run("--lab", "--json", "monitoring", "status").stdout)
    assert status["targets"]
    assert status["node_ports"] == []
    line = uuid4().hex
    lab.on("master-1", f"echo {line} | systemd-cat")
    login = ("-u", "{user}:{password}".format(**lab.json("logging", "password")))
    query = f"https://logs.{DOMAIN}/select/logsql/query?query={line}"
    wait_for(lambda: line in fetch(lab, query, "-k", *login, through=SERVER)[1], 90, 3)


def test_the_protocol_goes_and_arrives_without_a_lost_request(lab):
    before = lab.config.read_text()
    configure(lab.config, lb={"ingress": {"proxy_protocol": False}})
    try:
        with no_request_is_lost(lab, SERVER):
            up(lab)
        assert answers(lab) == [403, 200]
    finally:
        lab.config.write_text(before)
    with no_request_is_lost(lab, SERVER):
        up(lab)
    assert answers(lab) == [200, 403]
    findings = json.loads(lab.run("--lab", "--json", "doctor").stdout)["findings"]
    assert not [one for one in findings if one["check"].startswith(("ingress.", "lb."))]
