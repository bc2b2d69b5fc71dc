"""The second replicas, the login, and the proxy that chooses between two Services."""

import json
import socket
import subprocess
import sys
import time
from base64 import b64decode
from contextlib import ExitStack, suppress
from dataclasses import replace

import bcrypt
import pytest

from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.addons.monitoring.programs import failover
from mlops_infra.core import Secret


def named(cluster, context, kind):
    return {one["metadata"]["name"]: one for one in monitoring_objects(cluster, context) if one["kind"] == kind}


def test_each_prometheus_and_each_grafana_has_a_claim(make, context):
    cluster = make(monitoring={"replicas": 2, "grafana": {"volume": "1Gi"}})
    claimed = {
        name: volume["persistentVolumeClaim"]["claimName"]
        for name, one in named(cluster, context, "Deployment").items()
        for volume in one["spec"]["template"]["spec"]["volumes"]
        if "persistentVolumeClaim" in volume
    }
    assert claimed == {name: name for name in ("prometheus", "prometheus-2", "grafana", "grafana-2")}
    assert claimed.keys() == named(cluster, context, "PersistentVolumeClaim").keys()


def test_with_one_node_left_the_second_pods_go_and_no_claim(make, context):
    monitoring = {"replicas": 2, "grafana": {"volume": "1Gi"}}
    cluster = make(monitoring=monitoring, hosts={"masters": [{"name": "m", "address": "10.0.1.1"}]})
    assert not {"prometheus-2", "grafana-2", "failover"} & named(cluster, context, "Deployment").keys()
    assert {"prometheus-2", "grafana-2"} <= named(cluster, context, "PersistentVolumeClaim").keys()


@pytest.mark.parametrize("password", ["it's $ü", "x" * 100])
def test_the_login_is_only_in_a_secret_and_the_same_in_every_run(make, context, password):
    cluster = make(monitoring={"login": {"enabled": True}})
    context = replace(context, monitoring=replace(context.monitoring, login=Secret(password)))
    made = monitoring_objects(cluster, context)
    assert made == monitoring_objects(cluster, context)
    data = named(cluster, context, "Secret")["monitoring-login"]["data"]
    hashed = json.loads(b64decode(data["web.yaml"]))["basic_auth_users"]["admin"]
    assert bcrypt.checkpw(password.encode()[:72], hashed.encode())
    others = repr([one for one in made if one["kind"] != "Secret"])
    assert password not in others and b64decode(data["header"]).split()[-1].decode() not in others


@pytest.mark.parametrize(
    ("login", "names"), [({}, {"grafana", "prometheus", "alertmanager"}), ({"enabled": False}, {"grafana"})]
)
def test_only_pages_with_a_login_get_a_name(make, context, login, names):
    cluster = make(monitoring={"login": login}, ingress={"domain": "ml.example.org"})
    assert named(cluster, context, "Ingress").keys() == names


@pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback addresses")
def test_the_proxy_prefers_the_first_service_and_closes_connections_when_it_changes():
    with socket.create_server(("127.0.0.13", 0)) as second, ExitStack() as sockets:
        port = second.getsockname()[1]
        words = [sys.executable, "-m", failover.__name__, "127.0.0.11"]
        with subprocess.Popen([*words, f"{port}=127.0.0.12,127.0.0.13"], stderr=subprocess.DEVNULL) as proxy:
            try:
                old = _through(port, second, sockets)
                with socket.create_server(("127.0.0.12", port)) as first:
                    _through(port, first, sockets)
                    assert old.recv(1) == b""
            finally:
                proxy.kill()


def _through(port, server, sockets):
    """A connection to the proxy that has arrived at this server. `sockets` closes both of its ends."""
    server.settimeout(0.2)
    for _ in range(100):
        time.sleep(0.1)
        with suppress(ConnectionError):
            client = sockets.enter_context(socket.create_connection(("127.0.0.11", port), timeout=20))
            client.sendall(b"x")
            with suppress(TimeoutError):
                while (arrived := sockets.enter_context(server.accept()[0])).recv(1) != b"x":
                    arrived.close()
                return client
            client.close()
    pytest.fail("no connection arrives")
