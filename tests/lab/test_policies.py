"""Who reaches a team's pods, on the same node and on another: with the enforcer, without it, and after a boot."""

import json
import shlex
import time

import pytest
from failure_site import configure
from ml_site import DOMAIN, HOSTS, User, ml_platform, series, up
from platform_lab import wait_for
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("addons/policies", "builds/recipes/policies.py", "builds/base_image.py"),
]

NODES = {"master-1": "10.119.42.11", "worker-1": "10.119.42.21"}
OWN, NODE_PORT, INGRESS, GATEWAY = 8000, 8001, 8002, 15080
WITHOUT_NAMES = "alertmanager|coredns|grafana|metallb"
"""The jobs whose metrics name no team, or need a login."""
SERVER = f"""
import http.server as web, signal, sys, threading
class Page(web.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.end_headers(); self.wfile.write(b"probe_up 1\\n")
for port in {OWN, NODE_PORT, INGRESS, GATEWAY}:
    threading.Thread(target=web.ThreadingHTTPServer(("", port), Page).serve_forever, daemon=True).start()
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
signal.pause()
"""
CLIENT = """
import concurrent.futures, json, socket, sys, time
def seconds(target):
    began = time.monotonic()
    try:
        socket.create_connection(target, float(sys.argv[2])).close()
    except OSError as error:
        return type(error).__name__
    return round(time.monotonic() - began, 3)
print(json.dumps(list(concurrent.futures.ThreadPoolExecutor(64).map(seconds, map(tuple, json.loads(sys.argv[1]))))))
"""
KNOCKER = """
import socket, sys, time
first, got_in, end = int(sys.argv[2]), set(), time.monotonic() + 15
while time.monotonic() < end:
    for address in (f"{sys.argv[1]}.{number}" for number in range(first, first + 3)):
        with socket.socket() as knock:
            knock.settimeout(0.01)
            if knock.connect_ex((address, 8000)) == 0:
                got_in.add(address)
print(*got_in)
"""
STEADY = """
import os, socket, sys, time
held = socket.create_connection((sys.argv[1], 8000))
failed = 0
while not os.path.exists("/dev/shm/enough"):
    for target in ((sys.argv[1], 8000), ("mlflow.mlops-ml", 5000), (sys.argv[2], int(sys.argv[3]))):
        try:
            socket.create_connection(target, 5).close()
        except OSError:
            failed += 1
    time.sleep(0.1)
held.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
print(failed, "failed;", held.makefile().read().split()[-2])
"""
MEET = """
    import os, socket, time
    first = (os.environ["MASTER_ADDR"], int(os.environ["MASTER_PORT"]))
    if os.environ["RANK"] == "0":
        socket.create_server(("", first[1])).accept()
    else:
        # Only the pod itself refuses, while its program is starting. A second without an answer is an error.
        while True:
            try:
                socket.create_connection(first, 0.9)
                break
            except ConnectionRefusedError:
                time.sleep(0.1)
"""


def apply(lab, *objects):
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    lab.kubectl(f"apply -f - <<'END'\n{listed}\nEND")


def meta(namespace, name, **labels):
    return {"namespace": namespace, "name": name, "labels": {"probe": "yes", **labels}}


def pod(namespace, name, node, *program, **labels):
    container = {
        "name": "probe",
        "image": "docker.io/library/python:3.13-slim",
        "command": ["python3", "-c", *(program or [SERVER])],
        "ports": [{"name": "named", "containerPort": NODE_PORT}],
        "resources": {"requests": {"cpu": "1m", "memory": "16Mi"}},
    }
    spec = {"nodeName": node, "containers": [container], "restartPolicy": "OnFailure"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": meta(namespace, name, **labels), "spec": spec}


def service(name, target, **spec):
    spec |= {"selector": {"app": "probe"}, "ports": [{"name": "http", "port": 80, "targetPort": target}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": meta("vision", name), "spec": spec}


def address(lab, namespace, name):
    lab.kubectl(f"-n {namespace} wait --for=condition=Ready pod/{name} --timeout=120s")
    return lab.kubectl(f"-n {namespace} get pod {name} -o jsonpath={{.status.podIP}}")


def reached(lab, namespace, name, targets):
    """Those of the targets, pairs of a host and a port, to which this pod can connect."""
    words = shlex.join(["python3", "-c", CLIENT, json.dumps(targets), "4"])
    results = json.loads(lab.kubectl(f"-n {namespace} exec {name} -- {words}"))
    return [target for target, result in zip(targets, results, strict=True) if not isinstance(result, str)]


def started_in(lab, namespace, name, *program):
    kubectl = ["kubectl", "--kubeconfig", "/etc/kubernetes/admin.conf", "-n", namespace, "exec", name, "--"]
    return lab.start("lab", "exec", "master-1", "--", *kubectl, "python3", "-c", *program)


def from_the_lan(lab, *words):
    return lab.run("lab", "run", "--name", "probe-vision", "--", "curl", "-skm4", *words).stdout


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    changes = {
        "hosts": {"masters": [{**HOSTS["masters"][0], "taints": []}], "workers": HOSTS["workers"][:1]},
        # In the tunnel, the hosts' own connections have addresses of the pod network.
        "network": {"backend": "vxlan"},
        "teams": [{"name": "vision"}, {"name": "speech"}],
        "workbench": {"enabled": True},
        "monitoring": {"enabled": True},
    }
    with ml_platform(tmp_path_factory.mktemp("policies"), **changes) as made:
        yield made


@pytest.fixture(scope="module")
def vision(lab):
    """The addresses of vision's pods. Both teams have one on each node, with the node's name."""
    pods = [pod(team, node, node, app="probe") for team in ("vision", "speech") for node in NODES]
    pods[0]["metadata"]["annotations"] = {"prometheus.io/scrape": "true", "prometheus.io/port": str(OWN)}
    apply(lab, *pods, pod("apps", "operator", "worker-1"), service("probe-inner", OWN))
    try:
        lab.kubectl("wait --for=condition=Ready pod -A -l probe --timeout=120s")
        yield [address(lab, "vision", node) for node in NODES]
    finally:
        lab.kubectl("delete pods,services,ingresses,networkpolicies -A -l probe")


def assert_closed(lab, addresses):
    targets = [(one, OWN) for one in addresses] + [("probe-inner.vision", 80)]
    for node in NODES:
        assert reached(lab, "vision", node, targets) == targets
        assert reached(lab, "speech", node, targets) == []


def test_only_the_team_and_the_platform_reach_its_pods(lab, vision):
    assert_closed(lab, vision)
    assert reached(lab, "apps", "operator", [(one, OWN) for one in vision]) == []
    for node in NODES:
        assert "probe_up" in lab.kubectl(f"get --raw /api/v1/namespaces/vision/pods/{node}:{OWN}/proxy/")
    wait_for(lambda: series(lab, 'probe_up{namespace="vision"}'), 120, 3)
    lab("--lab", "doctor", "--only", "policies")


def test_what_a_team_publishes_is_open_on_these_ports_alone(lab, vision):
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "probe-web", "port": {"name": "http"}}}}
    spec = {"ingressClassName": "nginx", "rules": [{"host": f"probe-vision.{DOMAIN}", "http": {"paths": [path]}}]}
    ingress = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": meta("vision", "probe")}
    published = service("probe-node", "named", type="NodePort", externalTrafficPolicy="Local")
    apply(lab, published, service("probe-web", INGRESS), ingress | {"spec": spec})
    port = int(lab.kubectl("-n vision get service probe-node -o jsonpath={..nodePort}"))
    wait_for(lambda: "probe_up" in from_the_lan(lab, f"https://probe-vision.{DOMAIN}/"), 60)
    node_ports = [(one, port) for one in NODES.values()]
    others = [(one, number) for one in vision for number in (OWN, INGRESS, GATEWAY)]
    for node, own_address in NODES.items():
        assert "probe_up" in from_the_lan(lab, f"http://{own_address}:{port}/")
        assert reached(lab, "speech", node, node_ports + others) == node_ports

    lab.kubectl("-n vision delete service probe-node")
    wait_for(lambda: reached(lab, "speech", "worker-1", [(one, NODE_PORT) for one in vision]) == [], 30)


def test_other_teams_reach_the_gateway_of_an_endpoint_and_not_its_program(lab, vision):
    apply(lab, pod("vision", "replica", "worker-1", **{"mlops/endpoint": "probe"}))
    replica = address(lab, "vision", "replica")
    for node in NODES:
        assert reached(lab, "speech", node, [(replica, GATEWAY), (replica, OWN)]) == [(replica, GATEWAY)]
    lab.kubectl("-n vision delete pod replica")


def test_only_monitoring_reads_the_metrics_that_name_teams(lab, vision):
    """Of all that Prometheus reads from the platform's pods, so that a new exporter is noticed."""
    scraped = (one["metric"] for one in series(lab, f'up{{instance=~"10.244.*", job!~"{WITHOUT_NAMES}"}} == 1'))
    instances = {one["instance"] for one in scraped if one.get("namespace") != "vision"}
    targets = [(host, int(port)) for host, _, port in (one.partition(":") for one in instances)]
    apply(lab, pod("monitoring", "scraper", "worker-1"))
    address(lab, "monitoring", "scraper")
    assert {port for _, port in reached(lab, "monitoring", "scraper", targets)} >= {8080, 9100, 9445, 10254}
    assert reached(lab, "speech", "worker-1", targets) == []


def test_a_new_pod_is_never_open_and_its_first_connections_succeed(lab, vision):
    """A neighbour knocks at the next addresses all the time: the node hands them out in turn."""
    targets = [("mlflow.mlops-ml", 5000), ("kubernetes.default", 443), *((one, OWN) for one in vision)]
    apply(lab, pod("vision", "first", "worker-1", CLIENT, json.dumps(targets), "20"))
    lab.kubectl("-n vision wait --for=jsonpath={.status.phase}=Succeeded pod/first --timeout=90s")
    seconds = json.loads(lab.kubectl("-n vision logs first"))
    assert max(seconds[:2]) < 1 and max(seconds) < 10

    subnet, _, last = lab.kubectl("-n vision get pod first -o jsonpath={.status.podIP}").rpartition(".")
    with started_in(lab, "speech", "worker-1", KNOCKER, subnet, last) as knocker:
        time.sleep(3)
        apply(lab, pod("vision", "new", "worker-1"))
        new = address(lab, "vision", "new")
        assert knocker.poll() is None, "the pod has started too late"
        assert new in (f"{subnet}.{int(last) + n}" for n in (1, 2)) and new not in knocker.communicate()[0].split()
    assert reached(lab, "vision", "worker-1", [(new, OWN)])
    lab.kubectl("-n vision delete pod first new")


def test_a_service_without_pods_still_refuses_at_once(lab, vision):
    empty = service("probe-empty", OWN)
    empty["spec"]["selector"] = {"app": "nothing"}
    apply(lab, empty)
    words = shlex.join(["python3", "-c", CLIENT, json.dumps([["probe-empty.vision", 80]]), "4"])
    wait_for(lambda: "ConnectionRefusedError" in lab.kubectl(f"-n vision exec worker-1 -- {words}"), 30)


def test_a_team_adds_policies_and_cannot_change_ours(lab, vision):
    ada = User.granted(lab, "probe", "operator", "--team", "vision")
    for words in (["delete"], ["patch", "--type=merge", "-p", '{"spec": {"ingress": [{}]}}']):
        refused = ada.run("kubectl", "-n", "vision", *words, "networkpolicy", "mlops-infra-users")
        assert "belong to the platform" in refused.stderr
    speech = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "speech"}}}
    own = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": meta("vision", "for-speech")}
    file = ada.variables.with_name("policy.json")
    file.write_text(json.dumps(own | {"spec": {"podSelector": {}, "ingress": [{"from": [speech]}]}}))
    ada.kubectl("apply", "-f", file)
    wait_for(lambda: reached(lab, "speech", "worker-1", [(vision[0], OWN)]), 30)
    ada.kubectl("delete", "-f", file)
    lab("--lab", "access", "revoke", ada.id, "--yes")

    lab.kubectl("-n vision delete networkpolicy mlops-infra-users")
    wait_for(lambda: "mlops-infra-users" in lab.kubectl("-n vision get networkpolicies"), 10)


def test_nothing_opens_while_the_enforcer_is_down(lab, vision):
    patch = "-n kube-system patch daemonset network-policies --type=merge -p "
    lab.kubectl(patch + shlex.quote('{"spec": {"template": {"spec": {"nodeSelector": {"no": "node"}}}}}'))
    try:
        wait_for(lambda: not lab.kubectl("-n kube-system get pods -l app.kubernetes.io/name=network-policies -o name"))
        apply(lab, pod("vision", "late", "worker-1"))
        late = [(address(lab, "vision", "late"), OWN)]
        assert_closed(lab, vision)
        assert [reached(lab, "speech", node, late) for node in NODES] == [[], []]
        assert reached(lab, "vision", "late", [("mlflow.mlops-ml", 5000)])
        assert "policies.enforcer" in lab.run("--lab", "doctor", "--only", "policies").stdout
    finally:
        lab.kubectl(patch + shlex.quote('{"spec": {"template": {"spec": {"nodeSelector": null}}}}'))
    wait_for(lambda: reached(lab, "vision", "master-1", late), 90)
    lab.kubectl("-n vision delete pod late")


def test_a_restart_of_nftables_opens_nothing(lab, vision):
    lab.on("worker-1", "systemctl restart nftables")
    try:
        assert reached(lab, "speech", "worker-1", [(vision[1], OWN)]) == []
    finally:
        lab.on("worker-1", "systemctl stop nftables")
    targets = [(vision[1], OWN), ("probe-inner.vision", 80)]
    wait_for(lambda: reached(lab, "vision", "worker-1", targets) == targets, 150)


def test_the_ranks_of_a_run_connect_at_their_start(lab, vision):
    ada = Member.logged_in(lab, "ranks", "operator", "--team", "vision")
    ada.write("meet.py", MEET)
    ada("run", "--nodes", "2", "--cpus", "0.05", "--time", "2m", "python", "meet.py", timeout=200)


def test_a_release_passes_its_checks_and_another_team_calls_it_by_its_cluster_name(lab, vision):
    ada = Member.logged_in(lab, "release", "operator", "--team", "vision")
    ada.write("index.html", "served")
    small = ("--replicas=1", "--max-replicas=1", "--cpus=0.05")
    ada("serve", "--name=probed", *small, "--port=8000", "--", "python", "-m", "http.server", "8000", timeout=200)
    try:
        call = "import sys, urllib.request as u; "
        call += "print(u.urlopen(u.Request('http://serve-probed.vision/', None, {'Authorization': input()})).read())"
        words = shlex.join(["python3", "-c", call])
        key = ada("key", "probed").stdout.strip()
        assert "served" in lab.kubectl(f"-n speech exec -i worker-1 -- {words} <<'END'\nBearer {key}\nEND")
        replica = lab.kubectl("-n vision get pods -l app.kubernetes.io/name=serve-probed -o jsonpath={..status.podIP}")
        assert reached(lab, "vision", "worker-1", [(replica, OWN)])
        assert reached(lab, "speech", "worker-1", [(replica, OWN)]) == []
    finally:
        ada("stop", "probed", "--yes")


def test_the_gate_is_closed_before_the_kubelet_starts(lab, vision):
    lab("lab", "reboot", "worker-1")
    started = "systemctl show --value -p ExecMainStartTimestampMonotonic"
    wait_for(lambda: lab.on("worker-1", "systemctl is-active kubelet", check=False).strip() == "active")
    gate, kubelet = (int(lab.on("worker-1", f"{started} {unit}")) for unit in ("mlops-infra-pod-gate", "kubelet"))
    assert 0 < gate < kubelet
    assert "jump enforced" in lab.on("worker-1", "nft list table inet mlops_infra_pods")
    wait_for(lambda: all(lab.nodes().values()), 180, 2)
    lab.kubectl("delete pods -A -l app=probe --field-selector spec.nodeName=worker-1")
    apply(lab, *(pod(team, "worker-1", "worker-1", app="probe") for team in ("vision", "speech")))
    address(lab, "speech", "worker-1")
    vision[1] = address(lab, "vision", "worker-1")
    wait_for(lambda: reached(lab, "vision", "master-1", [(vision[1], OWN), ("probe-inner.vision", 80)])[1:], 120)
    assert_closed(lab, vision)


def test_it_leaves_no_rule_waits_while_policies_are_dormant_and_returns_without_a_failure(lab, vision):
    before = lab.config.read_text()
    try:
        configure(lab.config, network={"policies": False})
        up(lab)
        for node in NODES:
            rules = lab.on(node, "iptables-save; nft list tables; ls /etc/systemd/system")
            assert [
                word for word in ("KUBE-ROUTER", "KUBE-NWPLCY", "KUBE-POD-FW", "_pods", "pod-gate") if word in rules
            ] == []
        wait_for(lambda: not lab.kubectl("get networkpolicies -A -o name"), 30)
        assert len(reached(lab, "speech", "worker-1", [(one, OWN) for one in vision])) == 2
    finally:
        lab.config.write_text(before)
    dormant = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": meta("apps", "dormant")}
    apply(lab, dormant | {"spec": {"podSelector": {}}})
    up(lab)
    assert "apps/dormant" in " ".join(lab.json("plan")["notes"])
    assert "network-policies" not in lab.kubectl("-n kube-system get daemonsets")
    lab.kubectl("-n apps delete networkpolicy dormant")
    apply(lab, service("probe-node", "named", type="NodePort"))
    port = lab.kubectl("-n vision get service probe-node -o jsonpath={..nodePort}")
    with started_in(lab, "vision", "master-1", STEADY, vision[1], NODES["worker-1"], port) as steady:
        try:
            up(lab)
        finally:
            lab.kubectl("""-n vision exec master-1 -- python3 -c 'open("/dev/shm/enough", "w")'""")
        assert steady.communicate()[0].strip() == "0 failed; probe_up"
    assert_closed(lab, vision)
