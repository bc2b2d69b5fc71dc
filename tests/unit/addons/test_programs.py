"""The programs of add-ons, started from the command lines and volumes of their manifests. The API is a stand-in."""

import ast
import base64
import json
import re
import socket
import ssl
import subprocess
import sys
import threading
import time
from contextlib import suppress
from http.server import ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest

from ml_cluster import cluster
from mlops_infra.addons.logging.store import logging_objects
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.ml.keeper import keeper_objects
from mlops_infra.addons.ml.shared import Stores
from mlops_infra.addons.ml.tracking import tracking_objects
from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.addons.queue import kueue
from mlops_infra.core import Secret
from mlops_infra.phases.context import LoggingInputs, MonitoringInputs, PhaseContext
from mlops_infra.pod import shipping
from mlops_infra.pod.common.metrics import QuietHandler
from mlops_infra.pod.common.web import RequestError, Server, request
from shipped import files_in, write_volume

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
CONTAINERS = {
    "keeper": "keeper",
    "mlflow": "mlflow",
    "kueue-controller-manager": "sidecar",
    "victoria-logs": "sidecar",
    "kube-state-metrics": "events",
    "failover": "failover",
    "grafana": "log-plugin",
}
"""The container with a program of ours, by the name of its Deployment."""
PURE = re.compile(
    r"mlops_infra\.(addons\.\w+\.programs\..*|(pod|common)\..*|(.*\.)?__init__\.py"
    r"|kube\.(objects|fit|cards|giving_way|guarantees)\.py|core\.left_out\.py)"
)
IN_MLFLOW = {"boto3", "botocore", "mlflow", "sqlalchemy", "starlette", "uvicorn", "werkzeug"}
IMPORT_ONLY = r"import runpy; runpy.run_module = lambda name, **_: __import__(name); run(\1)"
EVENT = {
    "metadata": {"uid": "e", "namespace": "ml", "resourceVersion": "8"},
    "type": "Warning",
    "reason": "BackOff",
    "message": "it\nfails",
    "involvedObject": {"kind": "Pod", "namespace": "ml", "name": "train"},
}


@pytest.fixture(scope="module")
def objects():
    site = cluster(
        monitoring={"enabled": True, "replicas": 2},
        logging={"store": "victorialogs"},
        versions={"kubernetes": "1.34.3", "grafana": "12.4.15", "kube_state_metrics": "2.17.0"},
    )
    context = PhaseContext(
        Secret("s"), None, None, secrets={name: Secret(name) for name in ML.secrets(site)},
        monitoring=MonitoringInputs(Secret("m")), logging=LoggingInputs(Secret("a"), Secret("r"), Secret("w")),
    )  # fmt: skip
    found = [*keeper_objects(Stores(site, context)), *tracking_objects(Stores(site, context))]
    found += [*logging_objects(site, context), *monitoring_objects(site, context)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(kueue, "_upstream", lambda *_: ())
        found += kueue.kueue_objects(site, context)
    return {(manifest["kind"], manifest["metadata"]["name"]): manifest for manifest in found}


class Container:
    """A container whose mounts are below `root`. `ports` replaces the numbers in its arguments and settings."""

    def __init__(self, objects, workload, root, ports=None):
        pod = objects["Deployment", workload]["spec"]["template"]["spec"]
        containers = (*pod["containers"], *pod.get("initContainers", ()))
        (self.spec,) = (container for container in containers if container["name"] == CONTAINERS[workload])
        self.root, self.ports, self.data = root, ports or {}, {}
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        for mount in self.spec["volumeMounts"]:
            if source := volumes[mount["name"]].get("configMap"):
                config_map = objects["ConfigMap", source["name"]]
                self.data = config_map["data"]
                moved = {"data": {key: self.moved(text) for key, text in self.data.items()}}
                if "binaryData" in config_map:
                    self.files = files_in(config_map)
                    archive = shipping.zip_files({path: self.moved_source(path) for path in self.files})
                    moved["binaryData"] = {shipping.KEY: base64.b64encode(archive)}
                write_volume(source, moved, root / mount["mountPath"][1:])

    def moved_source(self, path):
        text = self.files[path]
        return (self.moved(text) if path.startswith("mlops_infra/") else text).encode()

    def moved(self, text):
        text = re.sub(r"/etc/(mlops|keeper|kueue|sidecar)/|/var/run/secrets/|/tmp/k8s", rf"{self.root}\g<0>", text)
        return re.sub(r"\b\d{4}\b", lambda number: str(self.ports.get(int(number[0]), number[0])), text)

    def command(self, *words):
        """Returns the container's own command, or another one. -S leaves out the installed packages, ours too."""
        _, *arguments = words or (*self.spec["command"], *self.spec["args"])
        return [sys.executable, "-S", *map(self.moved, arguments)]


class Api(QuietHandler):
    """It has one event and nothing else, and is also a healthy log store without lines."""

    def do_GET(self):  # noqa: N802
        url = urlsplit(self.path)
        self.server.asked.append((self.command, url.path, self.headers["Authorization"], self.headers["Content-Type"]))
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        if "watch" in parse_qs(url.query):
            self.respond(200, json.dumps({"type": "ADDED", "object": EVENT}) + "\n")
            time.sleep(0.2)
        elif "/leases/" in url.path or "/clusters/" in url.path:
            self.respond(404, "{}")
        elif url.path.startswith("/api"):
            items = [EVENT] if url.path.endswith("/events") else []
            self.respond(200, json.dumps({"metadata": {"resourceVersion": "7"}, "items": items}))
        else:
            self.respond(200, "")

    do_PATCH = do_GET  # noqa: N815


@pytest.fixture
def serve():
    servers = []

    def started(trust=None):
        server = ThreadingHTTPServer(("127.0.0.1", 0), Api)
        server.asked = []
        # Closing the server then waits for its handlers.
        server.daemon_threads = False
        if trust:
            server.socket = trust.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        servers.append(server)
        return server

    yield started
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.fixture
def api(tmp_path, serve):
    """The API, with the files of a service account below tmp_path. Kueue's webhooks get the same certificate."""
    certificates, account = tmp_path / "tmp/k8s-webhook-server/serving-certs", tmp_path / ACCOUNT[1:]
    certificates.mkdir(parents=True)
    account.mkdir(parents=True)
    create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt"
    names = "-subj /CN=api -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(f"{create} {names}".split(), cwd=certificates, check=True, capture_output=True)
    (account / "ca.crt").write_bytes((certificates / "tls.crt").read_bytes())
    (account / "token").write_text("secret")
    trust = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trust.load_cert_chain(certificates / "tls.crt", certificates / "tls.key")
    server = serve(trust)
    server.variables = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(server.server_port)}
    server.ca_file = str(account / "ca.crt")
    return server


@pytest.fixture
def start(api):
    """Starts a container. At the end it has to stop at SIGTERM, without having printed an error."""
    processes = []

    def started(container):
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        processes.append(subprocess.Popen(container.command(), env=api.variables, text=True, **pipes))
        return processes[-1]

    yield started
    for process in processes:
        process.terminate()
        assert (process.communicate(timeout=30)[1], process.returncode) == ("", 0)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def until(ask):
    end = time.monotonic() + 60
    while True:
        with suppress(RequestError):
            if answer := ask():
                return answer
        assert time.monotonic() < end
        time.sleep(0.1)


def page(port, path="/metrics"):
    return request("GET", f"http://127.0.0.1:{port}{path}").decode()


@pytest.mark.parametrize("workload", CONTAINERS)
def test_a_program_has_all_that_it_imports_and_nothing_of_the_installer(objects, workload, tmp_path):
    container = Container(objects, workload, tmp_path)
    modules = {path.replace("/", "."): text for path, text in container.files.items() if "third-party/" not in path}
    assert [key for key in modules if not PURE.fullmatch(key)] == []
    nodes = [node for text in modules.values() for node in ast.walk(ast.parse(text, feature_version=(3, 10)))]
    imported = {name.name for node in nodes if isinstance(node, ast.Import) for name in node.names}
    assert not [name for name in imported if name.startswith("mlops_infra")], "only `from … import` is shipped"
    imported |= {node.module for node in nodes if isinstance(node, ast.ImportFrom) and not node.level}
    libraries = {name.partition(".")[0] for name in imported} - sys.stdlib_module_names - {"mlops_infra"}
    libraries.discard("truststore")  # only on macOS and Windows
    if workload == "mlflow":
        assert libraries - set(shipping.LIBRARIES) == IN_MLFLOW and len(modules) == len(container.files)
    else:
        assert libraries == (set() if workload in ("grafana", "failover") else set(shipping.LIBRARIES))
    python, option, code = container.spec["command"]
    subprocess.run(container.command(python, option, re.sub(r"run\(('.*')\)$", IMPORT_ONLY, code)), env={}, check=True)


def test_the_keeper_watches_and_serves_metrics(objects, tmp_path, api, start):
    port = free_port()
    start(Container(objects, "keeper", tmp_path, {9100: port}))
    watched = {
        "/api/v1/namespaces/mlops-ml/pods",
        "/api/v1/namespaces/mlops-ml/secrets/registry-keeper",
        "/apis/apps/v1/deployments",
        "/apis/batch/v1/cronjobs",
        "/apis/batch/v1/jobs",
        "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases",
        "/apis/postgresql.cnpg.io/v1/namespaces/mlops-ml/clusters/postgres",
    }
    until(lambda: {(path, login) for _, path, login, _ in api.asked} == {(path, "Bearer secret") for path in watched})
    until(lambda: page(port) == "")


@pytest.mark.parametrize("is_replaced", [True, False], ids=["new pod", "old pod with the new ConfigMap"])
def test_the_commands_of_the_keeper_and_of_mlflow_stay_at_their_paths(objects, tmp_path, api, is_replaced):
    for workload in ("keeper", "mlflow"):
        Container(objects, workload, tmp_path)
    if not is_replaced:
        (tmp_path / shipping.FOLDER[1:]).rename(tmp_path / "not mounted")

    def run(path, *words, **variables):
        command = [sys.executable, "-S", tmp_path / path[1:], *words]
        done = subprocess.run(command, env=api.variables | variables, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    assert run("/etc/keeper/main.py", "dump", "steps", "no", "dump=empty", "objects=unmarked") == "use\n"
    assert run("/etc/keeper/main.py", "garage", "space") == "no instance of garage has a quorum\n"
    said = run("/etc/mlflow/admin.py", "forget", "vision", TEAMS="vision", MLFLOW_AUTH_ADMIN_PASSWORD="p")
    assert said == "MLflow still has the team vision: mlops-infra up\n"


def test_the_sidecar_of_kueue_answers_webhooks_and_watches_pods(objects, tmp_path, api, start):
    webhooks, metrics = free_port(), free_port()
    start(Container(objects, "kueue-controller-manager", tmp_path, {9444: webhooks, 9445: metrics}))
    asked = {"uid": "u", "resource": {"resource": "pods"}, "namespace": "ml", "object": {"metadata": {}, "spec": {}}}
    server = Server(f"https://127.0.0.1:{webhooks}", ca_file=api.ca_file)
    answer = until(lambda: server.call("POST", "/", {"apiVersion": "v", "kind": "k", "request": asked}))
    assert answer["response"]["allowed"] and server.call("GET", "/") == {} and page(metrics) == ""
    cohort = "/apis/kueue.x-k8s.io/v1beta2/cohorts/mlops-infra"
    until(lambda: ("PATCH", cohort, "Bearer secret", "application/merge-patch+json") in api.asked)
    until(lambda: [path for _, path, _, _ in api.asked].count("/api/v1/pods") > 3)


def test_the_sidecar_of_the_log_store_serves_metrics_and_prints_events(objects, tmp_path, serve, start):
    port = free_port()
    sidecar = start(Container(objects, "victoria-logs", tmp_path, {9430: port, 9200: serve().server_port}))
    assert until(lambda: page(port, "/health")) == "ok\n" and "log_store_used_bytes 0\n" in page(port)
    assert sidecar.stdout.readline() == "event Warning BackOff Pod ml/train: it fails\n"


def test_the_sidecar_of_the_log_store_ends_well_while_it_prints(objects, tmp_path, serve, start, monkeypatch):
    # The line is longer than the pipe, so its thread stays in the middle of it.
    monkeypatch.setitem(EVENT, "message", "x" * 2**21)
    sidecar = start(Container(objects, "victoria-logs", tmp_path, {9430: free_port(), 9200: serve().server_port}))
    assert sidecar.stdout.read(5) == "event"
    sidecar.terminate()
    assert sidecar.wait(30) == 0


def test_events_are_counted(objects, tmp_path, start):
    port = free_port()
    start(Container(objects, "kube-state-metrics", tmp_path, {8082: port}))
    assert until(lambda: page(port)).endswith('{namespace="ml",type="Warning",reason="BackOff",kind="Pod"} 1\n')
    assert page(port, "/livez") == ""
