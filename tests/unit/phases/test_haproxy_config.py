import base64
import http.client
import socket
import socketserver
import subprocess
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from threading import Thread
from typing import Any

import pytest

from mlops_infra.core import ABSENT, Facts, PutFile, ReadText, Secret, Sha256, Stat, StatFact
from mlops_infra.doctor.probes import parse_backends
from mlops_infra.errors import ConfigError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lb.phase import haproxy_config, lb_phase
from mlops_infra.resources.file import MASK

CONFIG = "/etc/haproxy/haproxy.cfg"


@pytest.mark.parametrize(
    "parts",
    [
        {},
        {"lb": {"balance": "leastconn", "api_port": 8443, "max_connections": 100}},
        {"hosts": {"lb": [{"name": "l", "address": "10.0.0.1"}], "masters": [{"name": "m", "address": "10.0.0.2"}]}},
    ],
    ids=["plain", "other settings", "no workers"],
)
@pytest.mark.tools
def test_haproxy_accepts_the_configuration(
    make: Callable[..., Cluster], context: PhaseContext, tmp_path: Path, parts: dict[str, Any]
) -> None:
    path = tmp_path / "haproxy.cfg"
    path.write_text(haproxy_config(make(**parts), context))
    done = subprocess.run(["haproxy", "-c", "-f", str(path)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "[WARNING]" not in done.stderr


def test_a_new_worker_is_added_to_the_ingress_backends_only(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    before = haproxy_config(make(), context).splitlines()
    hosts = {
        "lb": [{"name": "lb-1", "address": "10.0.0.1"}],
        "masters": [{"name": f"master-{n}", "address": f"10.0.0.1{n}"} for n in (1, 2, 3)],
        "workers": [{"name": f"worker-{n}", "address": f"10.0.0.2{n}"} for n in (1, 2, 3, 4)],
    }
    after = haproxy_config(make(hosts=hosts), context).splitlines()
    added = [line.strip() for line in after if line not in before]
    assert added == ["server worker-4 10.0.0.24:32624", "server worker-4 10.0.0.24:31316"]
    assert not [line for line in before if line not in after]


def test_the_api_is_checked_by_readyz_over_tls_and_a_dead_servers_sessions_end(
    cluster: Cluster, context: PhaseContext
) -> None:
    text = haproxy_config(cluster, context)
    backend = text.split("\nbackend api\n")[1].split("\n\n")[0]
    for wanted in ("uri /readyz", "check-ssl", "tcp-ut 3s", "balance roundrobin"):
        assert wanted in backend
    for wanted in ("option srvtcpka", "srvtcpka-idle 5s", "srvtcpka-intvl 1s", "srvtcpka-cnt 3"):
        assert f"\n  {wanted}\n" in text
    assert "on-marked-down" not in "".join(line for line in text.splitlines() if not line.strip().startswith("#"))
    for master in cluster.hosts.masters:
        assert f"server {master.name} {master.address}:6443" in backend


def test_the_file_is_private_checked_before_use_and_never_shown(cluster: Cluster, context: PhaseContext) -> None:
    (step,) = lb_phase(cluster, context).steps
    change = next(r for r in step.resources if r.id == "file:/etc/haproxy/haproxy.cfg").diff(Facts())
    assert change is not None
    (put,) = change.actions
    assert isinstance(put, PutFile)
    assert (put.mode, put.group, put.sensitive, put.check) == (0o640, "haproxy", True, "haproxy -c -q -f {}")
    assert [h.id for h in change.notifies] == ["reload:haproxy.service"]
    assert "s3cret-word" not in change.diff


def test_the_limit_of_file_descriptors_depends_on_the_number_of_connections(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    (step,) = lb_phase(make(lb={"max_connections": 500}), context).steps
    change = step.resources[0].diff(Facts())
    assert change is not None
    (put,) = change.actions
    assert isinstance(put, PutFile)
    assert b"LimitNOFILE=2000\n" in put.content


PASSWORDS = ("a#b", "a b", "a'b", 'a"b', "a\\b", "$HOME", "a:b", "ä%{x}", " x ", "a'b#c d")


def listening(text: str, port: int, at: Path) -> subprocess.Popen[bytes]:
    """A running HAProxy with only the statistics page of this configuration, on this port of 127.0.0.1."""
    page = text.partition("frontend stats\n")[2].replace("bind *:8404", f"bind 127.0.0.1:{port}")
    path = at / "haproxy.cfg"
    path.write_text(f"defaults\n  timeout connect 1s\n  timeout client 5s\n  timeout server 5s\nfrontend stats\n{page}")
    return subprocess.Popen(["haproxy", "-db", "-f", str(path)], stderr=subprocess.DEVNULL)


@pytest.mark.tools
def test_api_servers_that_are_not_ready_still_get_requests(
    cluster: Cluster, context: PhaseContext, tmp_path: Path
) -> None:
    class Server(socketserver.BaseRequestHandler):
        """Not ready: it does not answer health checks."""

        def handle(self) -> None:
            self.request.sendall(b"here")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Server) as server, socket.socket() as free:
        Thread(target=server.serve_forever, daemon=True).start()
        free.bind(("127.0.0.1", 0))
        port, admin = free.getsockname()[1], tmp_path / "admin.sock"
        free.close()
        text = haproxy_config(cluster, context).partition("\ndefaults\n")[2].partition("\nfrontend ingress")[0]
        for master in cluster.hosts.masters:
            text = text.replace(f"{master.address}:6443", f"127.0.0.1:{server.server_address[1]}")
        path = tmp_path / "haproxy.cfg"
        path.write_text(
            f"global\n  stats socket {admin}\ndefaults\n" + text.replace("bind *:6443", f"bind 127.0.0.1:{port}") + "\n"
        )
        haproxy = subprocess.Popen(["haproxy", "-db", "-f", str(path)], stderr=subprocess.DEVNULL)
        try:
            wait_for(lambda: {s.status for s in parse_backends(statistics(admin))} == {"DOWN"})
            with socket.create_connection(("127.0.0.1", port), 5) as client:
                assert client.recv(9) == b"here"
        finally:
            haproxy.terminate()
            haproxy.wait(10)
            server.shutdown()


def statistics(admin: Path) -> str:
    """`show stat` of this socket; empty until HAProxy has started."""
    with socket.socket(socket.AF_UNIX) as client:
        if client.connect_ex(str(admin)):
            return ""
        client.sendall(b"show stat\n")
        with client.makefile() as answer:
            return answer.read()


def wait_for(true: Callable[[], bool]) -> None:
    for _ in range(200):
        if true():
            return
        time.sleep(0.05)
    raise AssertionError("not within 10 s")


@pytest.mark.parametrize("password", PASSWORDS)
@pytest.mark.tools
def test_haproxy_takes_the_whole_password_and_nothing_of_it_is_shown(
    cluster: Cluster, context: PhaseContext, tmp_path: Path, password: str
) -> None:
    given = replace(context, stats_password=Secret(password))
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    server = listening(haproxy_config(cluster, given), port, tmp_path)
    try:
        assert answer(port, password) == 200
        assert answer(port, password[:-1]) == 401
        assert answer(port, password, "/metrics") == 200
    finally:
        server.terminate()
        server.wait(10)
    (file,) = [r for r in lb_phase(cluster, given).steps[0].resources if r.id == f"file:{CONFIG}"]
    # What an older version wrote is masked as well.
    older = f"stats auth admin:{password}\n"
    there = Facts(
        {Stat(CONFIG): StatFact("file", 0o640, "root", "haproxy", 9), Sha256(CONFIG): "0", ReadText(CONFIG): older}
    )
    for facts, masked in ((Facts({Stat(CONFIG): ABSENT}), ["+  "]), (there, ["-", "+  "])):
        change = file.diff(facts)
        assert change is not None
        shown = [line for line in change.diff.splitlines() if "stats auth" in line]
        assert shown == [f"{sign}stats auth admin:{MASK}" for sign in masked]
        logins = [line.split(maxsplit=4)[4] for line in change.diff.splitlines() if "insecure-password" in line]
        assert logins == [MASK, MASK]


@pytest.mark.parametrize(
    ("security", "without_login"),
    [
        ({}, 401),
        ({"allow_from": ["10.9.0.0/16"]}, 401),
        ({"allow_from": ["127.0.0.0/8"]}, 200),
        ({"firewall": False}, 200),
    ],
)
@pytest.mark.tools
def test_the_metrics_need_a_login_where_the_firewall_leaves_their_port_open(
    make: Callable[..., Cluster], context: PhaseContext, tmp_path: Path, security: dict[str, object], without_login: int
) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    server = listening(haproxy_config(make(security=security), context), port, tmp_path)
    password = context.scraper_password.reveal()
    try:
        assert answer(port, "", "/metrics") == without_login
        assert answer(port, password, "/metrics", "admin-prometheus") == 200
        assert answer(port, password, "/stats", "admin-prometheus") == 401
    finally:
        server.terminate()
        server.wait(10)


def answer(port: int, password: str, path: str = "/stats", user: str = "admin") -> int:
    """The status of a page for this login."""
    login = base64.b64encode(f"{user}:{password}".encode()).decode()
    for _ in range(50):
        asked = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
        try:
            asked.request("GET", path, headers={"Authorization": f"Basic {login}"})
            return asked.getresponse().status
        except ConnectionRefusedError:
            time.sleep(0.1)
        finally:
            asked.close()
    raise AssertionError("HAProxy did not start")


@pytest.mark.parametrize("password", ["a\nfrontend x", "a\r", "a\0", "a\u2028b"])
def test_a_password_with_a_line_break_is_refused_unseen(cluster: Cluster, context: PhaseContext, password: str) -> None:
    with pytest.raises(ConfigError) as refused:
        haproxy_config(cluster, replace(context, stats_password=Secret(password)))
    assert "frontend" not in str(refused.value) + refused.value.details
