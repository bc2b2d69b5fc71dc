"""Every cell of the two tables in SECURITY.md, on the file that `init --ml` writes for two nodes, with two teams.

One platform is new. Release 0.5 builds the other, and today's `up` carries it on. Each test uses the platform as the
last one left it.
"""

import json
import shlex
import subprocess
import sys
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import pytest
from closed_detours import (
    assert_monitoring_reads_the_hosts,
    assert_no_ingress_leads_to_vision,
    assert_nodes_name_no_images,
)
from earlier_release import Earlier, earlier_release
from failure_site import configure
from ml_site import BRIDGE, DOMAIN, User, ml_platform, up, wait_until_healthy
from platform_lab import PlatformLab, wait_for
from ruamel.yaml import YAML
from workbench_site import Member

from init_versions import record_pass
from mlops_infra.pod.common.tracking import log_name

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(5400),
    pytest.mark.covers(
        "addons/policies",
        "model/defaults.py",
        "phases/access.py",
        "phases/host/firewall*.py",
        "templates/firewall",
        "SECURITY.md",
    ),
]

PAGE = Path(__file__).parents[2] / "SECURITY.md"
PROBE = Path(__file__).with_name("closed_probe.py")
NODES = {"master-1": "10.119.42.11", "worker-1": "10.119.42.21"}
STRANGER = "10.119.42.200"
"""A machine on the LAN, from which no `up` has come."""
SERVER = """
    import http.server

    class Files(http.server.SimpleHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.path = "/notes.txt"
            self.do_GET()

    http.server.test(Files, http.server.ThreadingHTTPServer, port=8000, bind="0.0.0.0")
"""
ASK = """
import http.client, json, sys
from concurrent.futures import ThreadPoolExecutor

def ask(target):
    host, port, path = target
    connection = http.client.HTTPConnection(host, port, timeout=4, source_address=(sys.argv[1], 0))
    try:
        connection.connect()
    except OSError:
        return "no"
    if not path:
        return "yes"
    connection.request("GET", path)
    return {200: "yes", 401: "login"}[connection.getresponse().status]

print(json.dumps(list(ThreadPoolExecutor(64).map(ask, json.loads(sys.argv[2])))))
"""
"""Prints "no", "login" or "yes" for each target. One without a path is only connected to."""
BEHIND_A_LOGIN = {
    8404: "/stats",
    30300: "/api/search",
    30428: "/select/logsql/query?query=*",
    30900: "/api/v1/query?query=up",
}


def table(first):
    """The rows of the table whose first column has this title, by their first cell."""
    (lines,) = (text.splitlines() for text in PAGE.read_text().split("\n\n") if text.startswith(f"| {first} |"))
    head, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("| "))
    return {row[0]: dict(zip(head[1:], row[1:], strict=True)) for row in rows}


def by_init(release, directory, lab):
    """Kubernetes is older than by default, because the lab gets this release without compiling it."""
    writer = earlier_release(release, lab, directory) if release else lab
    hosts = (f"--master=master-1={NODES['master-1']}", f"--worker=worker-1={NODES['worker-1']}", "--gpu=master-1")
    backup = () if release else ("--backup-to=nowhere",)
    writer("init", "--name=ml", "--user=ubuntu", f"--ml={DOMAIN}", "--kubernetes=1.34.3", "--yes", *hosts, *backup)
    configure(lab.config, teams=[{"name": "vision"}, {"name": "speech"}])


@pytest.fixture(scope="module", params=["", "2ac697d4"], ids=["new", "0.5.0"])
def built(request, tmp_path_factory, can_have_a_lab):
    directory = tmp_path_factory.mktemp("closed")
    release = request.param
    program = partial(earlier_release, release, directory=directory / "source") if release else None
    with ml_platform(directory, program, partial(by_init, release, directory / "source"), mirrored=()) as lab:
        yield lab


@dataclass(frozen=True)
class Work:
    """A member of `vision`, whose training and endpoint serve their files. The grants are those of the same release."""

    member: Member
    training: str
    grants: dict[str, User]


def start_server(member):
    member.write("server.py", SERVER)
    member.write("notes.txt", "private")
    id_ = member.json("run", "-d", "--cpus=0.05", "--env=HF_TOKEN=private-value", "--", "python", "server.py")["id"]
    member.until_logged(id_, "Serving HTTP")
    return id_


@pytest.fixture(scope="module")
def work(built):
    member = Member.logged_in(built, "ada", "operator", "--team", "vision")
    training = start_server(member)
    # With its two default replicas. Before Kubernetes 1.35 a node's pods are briefly unready when its kubelet restarts.
    options = ("--name=shop", "--cpus=0.05", "--port=8000", "--env=HF_TOKEN=private-value")
    member("serve", *options, "--", "python", "server.py")
    grants = {
        "an operator of `vision`, or its pods": User.granted(built, "owner", "operator", "--team", "vision"),
        "an operator of another team": User.granted(built, "other", "operator", "--team", "speech"),
        "an operator without a team": User.granted(built, "operator", "operator"),
        "a viewer without a team": User.granted(built, "viewer", "viewer"),
    }
    return Work(member, training, grants)


@pytest.fixture(scope="module")
def lab(built):
    return PlatformLab(built.config, built.instance)


def pod_of(lab, namespace, selector, node=""):
    running = f"--field-selector=status.phase=Running{node and f',spec.nodeName={node}'}"
    return json.loads(lab.kubectl(f"-n {namespace} get pods -l {selector} {running} -o json"))["items"][0]


def in_pod(lab, pod, *words):
    """Runs a program in the user's container, or in the only one."""
    names = [container["name"] for container in pod["spec"]["containers"]]
    container = "program" if "program" in names else names[0]
    place = f"-n {pod['metadata']['namespace']} exec {pod['metadata']['name']} -c {container}"
    return lab.kubectl(f"{place} -- {shlex.join(words)}")


def asked_from_pod(lab, pod, targets):
    return json.loads(in_pod(lab, pod, "python3", "-c", ASK, "", json.dumps(targets)))


def asked_from(lab, network, source, targets):
    words = ["ip", "netns", "exec", f"lab{lab.instance}-{network}", sys.executable, "-c", ASK]
    return json.loads(subprocess.check_output([*words, source, json.dumps(targets)]))


def asked_from_lan(lab, targets):
    return asked_from(lab, "net", STRANGER, targets)


@contextmanager
def stranger_with_routes(lab, pods):
    """Gives the LAN a machine that knows on which node each of these pods is."""
    ip = ["ip", "-n", f"lab{lab.instance}-net"]
    links = json.loads(subprocess.check_output([*ip, "-j", "address"]))
    (bridge,) = (link["ifname"] for link in links if any(one["local"] == BRIDGE for one in link["addr_info"]))
    added = [("address", f"{STRANGER}/24", "dev", bridge)]
    added += [("route", pod["status"]["podIP"], "via", pod["status"]["hostIP"]) for pod in pods]
    for kind, *words in added:
        subprocess.run([*ip, kind, "add", *words], check=True)
    try:
        yield
    finally:
        for kind, *words in reversed(added):
            subprocess.run([*ip, kind, "delete", *words], check=True)


def probed(grant, *words, logins=None):
    """The result of closed_probe.py with a grant, or with these variables in the place of its logins."""
    changes = []
    if logins is not None:
        names = ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
        changes += [f"--unset={name}" for name in names]
        changes += [f"{name}={logins[name]}" for name in (*names, "KUBECONFIG") if name in logins]
    done = grant.run("env", *changes, "AWS_EC2_METADATA_DISABLED=true", sys.executable, PROBE, *words)
    assert done.returncode == 0, done.stderr[-3000:]
    return json.loads(done.stdout)


def kubeconfig_with(grant, name, login):
    config = YAML().load(grant.variables.with_suffix(""))
    config["users"][0]["user"] = login
    YAML().dump(config, file := grant.variables.with_name(name))
    return {"KUBECONFIG": file}


def logins_of_pod(lab, grant, pod, variables):
    """The variables with the token of the pod's first container, which for a run is the agent's."""
    place = (
        f"-n {pod['metadata']['namespace']} exec {pod['metadata']['name']} -c {pod['spec']['containers'][0]['name']}"
    )
    token = lab.kubectl(f"{place} -- cat /var/run/secrets/kubernetes.io/serviceaccount/token").strip()
    return variables | kubeconfig_with(grant, pod["metadata"]["name"], {"token": token})


@pytest.fixture
def other_pod(lab):
    """A run of `speech`."""
    member = Member.logged_in(lab, "bob", "operator", "--team", "speech")
    id_ = start_server(member)
    yield pod_of(lab, "speech", f"mlops/id={id_}")
    member("stop", id_)


def ways_by_row(lab, work, training, other_pod):
    """For each row and column, the ways in which that one has read the work of `vision`."""
    run, replica = pod_of(lab, "vision", f"mlops/id={training}"), pod_of(lab, "vision", "mlops/endpoint=shop")
    keeper = pod_of(lab, "mlops-ml", "app.kubernetes.io/name=node-keeper", run["spec"]["nodeName"])
    listed = work.member.listed(training)
    target = {"pod": run["metadata"]["name"], "replica": replica["metadata"]["name"], "log": log_name(run)}
    target = json.dumps(target | {"run": listed["run"], "artifacts": listed["artifacts"]})
    owner = work.grants["an operator of `vision`, or its pods"]
    probed(owner)
    # MLflow fails for the log of a run that has not stored it yet.
    wait_for(lambda: owner.run(sys.executable, PROBE, target).returncode == 0, 120, 5)
    variables = json.loads(in_pod(lab, other_pod, "python", "-c", "import json, os; print(json.dumps({**os.environ}))"))
    assert "AWS_ACCESS_KEY_ID" in variables and "MLFLOW_TRACKING_PASSWORD" in variables
    logins = {
        # Without any login kubectl would ask for one. The API server ignores passwords.
        "a machine on the LAN": kubeconfig_with(owner, "nobody", {"username": "nobody", "password": "none"}),
        "a pod of another team": logins_of_pod(lab, owner, other_pod, variables),
        "a node's keeper": logins_of_pod(
            lab, owner, keeper, json.loads(in_pod(lab, keeper, "cat", "/etc/mlops/logins/vision"))
        ),
    }
    grants = work.grants | {"an auditor": User.granted(lab, "auditor", "auditor")}
    ways = {row: probed(grant, target) for row, grant in grants.items()}
    ways |= {row: probed(owner, target, logins=own) for row, own in logins.items()}

    servers = [(pod["status"]["podIP"], 8000, "/notes.txt") for pod in (run, replica)]
    with stranger_with_routes(lab, (run, replica)):
        answers = {
            "a machine on the LAN": asked_from_lan(lab, servers),
            "a pod of another team": asked_from_pod(lab, other_pod, servers),
            "a node's keeper": asked_from_pod(lab, keeper, servers),
            # Each asks the other.
            "an operator of `vision`, or its pods": asked_from_pod(lab, replica, servers[:1])
            + asked_from_pod(lab, run, servers[1:]),
        }
    for row, (of_run, of_replica) in answers.items():
        for column, answer in (("a run's port", of_run), ("an endpoint's program", of_replica)):
            if answer == "yes":
                ways[row][column].append("the network")
    return ways


def assert_teams_are_separated(lab, work, training, other_pod):
    ways = ways_by_row(lab, work, training, other_pod)
    cells = {
        row: {column: "yes" if found else "no" for column, found in columns.items()} for row, columns in ways.items()
    }
    expected = table("who")
    if isinstance(work.member.lab, Earlier):
        # The `mlops` of 0.5 has put the values into its pods, which an auditor reads.
        expected["an auditor"]["variables"] = "yes"
    assert cells == expected, json.dumps(ways, indent=1)
    # Each way that the others are refused is one that works.
    control = ways["an operator of `vision`, or its pods"]
    assert {"kubectl exec", "the network"} <= set(control["a run's port"]) & set(control["an endpoint's program"])
    assert {"kubectl logs", "MLflow"} <= set(control["logs"])
    assert "the log store" in ways["an auditor"]["logs"]


def open_ports(lab, node):
    """The TCP ports that programs of the platform listen on, except at loopback, and the node ports."""
    lines = [line.split() for line in lab.on(node, "ss -Hltnp").splitlines()]
    ours = [words[3] for words in lines if "systemd-resolve" not in words[-1]]
    ports = {int(place.rpartition(":")[2]) for place in ours if not place.startswith(("127.", "[::1]"))}
    services = json.loads(lab.kubectl("get services -A -o json"))["items"]
    ports |= {
        port["nodePort"] for service in services for port in service["spec"].get("ports", ()) if "nodePort" in port
    }
    # These have random numbers, and tell a load balancer only how many pods of a Service the node has.
    return ports - {service["spec"].get("healthCheckNodePort") for service in services}


def assert_ports_are_as_documented(lab, other_pod):
    rows = table("port of the hosts")
    documented = {int(port): row for ports, row in rows.items() for port in ports.split(", ")}
    targets = [
        (address, port, BEHIND_A_LOGIN.get(port, ""))
        for node, address in NODES.items()
        for port in open_ports(lab, node)
    ]
    assert {port for _, port, _ in targets} == documented.keys()
    with stranger_with_routes(lab, ()):
        answers = {"the LAN": asked_from_lan(lab, targets), "a pod": asked_from_pod(lab, other_pod, targets)}
        answers["a master"] = asked_from(lab, "master-1", "", targets)
        assert asked_from_lan(lab, [(NODES["master-1"], 8404, "/metrics")]) == ["login"]
    for column, said in answers.items():
        expected = {(address, port): documented[port][column] for address, port, _ in targets}
        assert dict(zip(expected, said, strict=True)) == expected, column
    assert_monitoring_reads_the_hosts(lab)


def test_up_disturbs_neither_the_training_nor_the_callers(lab, work):
    pod = pod_of(lab, "vision", f"mlops/id={work.training}")["metadata"]["uid"]
    lab("lab", "up", "--yes", timeout=3000)  # The mirror gets today's images.
    with work.member.traffic("shop", "shop-vision") as answers:
        up(lab)
    assert pod_of(lab, "vision", f"mlops/id={work.training}")["metadata"]["uid"] == pod
    assert work.member.listed(work.training)["state"] == "running"
    assert list(answers) == ["200 private"], answers


def test_who_reads_the_work_of_a_team(lab, work, other_pod):
    assert_teams_are_separated(lab, work, work.training, other_pod)
    record_pass(lab.config, only=["kube_router"])


def test_who_reaches_the_ports_of_the_hosts(lab, other_pod):
    assert_ports_are_as_documented(lab, other_pod)


def test_neither_an_ingress_nor_a_node_leads_to_another_team(lab, work):
    other = work.grants["an operator of another team"]
    assert_no_ingress_leads_to_vision(other)
    assert_nodes_name_no_images(lab, other)


def test_another_team_calls_an_endpoint_with_its_key(lab, work, other_pod):
    key = work.member("key", "shop").stdout.strip()
    call = "import sys, urllib.request as u; login = {'Authorization': sys.argv[2]}; "
    call += "print(u.urlopen(u.Request(sys.argv[1], headers=login)).read())"
    assert "private" in in_pod(
        lab, other_pod, "python", "-c", call, "http://serve-shop.vision/notes.txt", f"Bearer {key}"
    )
    assert asked_from_pod(lab, other_pod, [("serve-shop.vision", 80, "/notes.txt")]) == ["login"]


@pytest.fixture(scope="module")
def rebooted(lab, work):
    """The member with today's `mlops`. New network namespaces: a reboot inside the lab would keep the rules."""
    work.member("stop", work.training)
    for node in NODES:
        lab.on(node, "systemd-run --quiet --on-active=2 --timer-property=AccuracySec=1 systemctl poweroff")
    wait_for(lambda: lab.run("--json", "lab", "status").stdout.count('"off"') == len(NODES), 300, 5)
    for node in NODES:
        subprocess.run(["ip", "netns", "delete", f"lab{lab.instance}-{node}"], check=True)
    lab("lab", "up", "--yes", timeout=900)
    wait_until_healthy(lab, 600)
    wait_for(lambda: lab.run("--lab", "plan").returncode == 0, 600, 5)
    member = replace(work.member, lab=lab)
    wait_for(lambda: member.call("shop-vision", "/notes.txt", key="$(mlops key shop)") == (200, "private"), 300, 5)
    return member


def test_both_tables_hold_after_a_reboot(lab, work, rebooted, other_pod):
    assert_teams_are_separated(lab, work, start_server(rebooted), other_pod)
    assert_ports_are_as_documented(lab, other_pod)
