"""A node in maintenance: HAProxy leaves it alone, and what other runs know of it."""

from __future__ import annotations

import signal
import socket
import socketserver
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from threading import Thread

import pytest

from mlops_infra.app.scope import without_hosts
from mlops_infra.core import ABSENT, ApiObject, CommandFact, Facts, OperationState, StepId
from mlops_infra.doctor.probes import parse_backends
from mlops_infra.engine.selection import Selection
from mlops_infra.kube.node import DRAINED, MAINTENANCE, UPGRADE
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations import service
from mlops_infra.operations.service import Reason, ServingNode
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lb.phase import DISABLED, haproxy_config
from mlops_infra.phases.lifecycle.outage import Outage, maintained
from mlops_infra.phases.programs import install_phases
from mlops_infra.phases.ready import NodesReady

DONE, PENDING = OperationState.DONE, OperationState.PENDING
NODE = ApiObject("v1", "Node", "worker-1")
CORDONED = "mlops-infra/cordoned"
SINCE = "2026-12-21T05:00:00Z"


def node(*annotations: str, ready: str = "True") -> dict[str, object]:
    return {
        "metadata": {"name": "worker-1", "annotations": dict.fromkeys(annotations, SINCE)},
        "spec": {"unschedulable": bool(annotations)},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


def show_stat(admin: Path) -> dict[str, str]:
    """HAProxy's state of each server of the API; empty until it has started."""
    with socket.socket(socket.AF_UNIX) as client:
        if client.connect_ex(str(admin)):
            return {}
        client.sendall(b"show stat\n")
        with client.makefile() as answer:
            return {s.server: s.status for s in parse_backends(answer.read()) if s.backend == "api"}


class Server(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        self.request.sendall(str(self.server.server_address[0]).encode())


@contextmanager
def three_masters() -> Iterator[int]:
    """Servers at 127.0.0.11 to 13 that say their address; yields their port."""
    with socketserver.ThreadingTCPServer(("127.0.0.11", 0), Server) as first:
        port = first.server_address[1]
        others = [socketserver.ThreadingTCPServer((f"127.0.0.1{n}", port), Server) for n in (2, 3)]
        for server in (first, *others):
            Thread(target=server.serve_forever, daemon=True).start()
        yield port
        for server in (first, *others):
            server.shutdown()
            server.server_close()


@pytest.mark.tools
def test_haproxy_does_not_use_the_node_after_a_reload_or_a_restart(
    cluster: Cluster, context: PhaseContext, tmp_path: Path
) -> None:
    config, admin = tmp_path / "haproxy.cfg", tmp_path / "admin.sock"
    given = replace(context, maintenance=frozenset({"master-2"}))
    text = haproxy_config(cluster, given).partition("\ndefaults\n")[2].partition("\nfrontend ingress")[0]
    with three_masters() as port, socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        entrance = free.getsockname()[1]
        free.close()
        for number in (1, 2, 3):
            text = text.replace(f"10.0.0.1{number}:6443", f"127.0.0.1{number}:{port}")
        # These servers answer no health check: only what the configuration says of them counts.
        text = text.replace("default-server check check-ssl", "default-server check-ssl")
        text = text.replace("observe layer4 error-limit 2 on-error fail-check ", "")
        text = text.replace("bind *:6443", f"bind 127.0.0.1:{entrance}")
        config.write_text(f"global\n  stats socket {admin}\ndefaults\n{text}\n")
        log = (tmp_path / "log").open("w+b")

        def served() -> set[str]:
            found = set()
            for _ in range(12):
                with socket.create_connection(("127.0.0.1", entrance), 5) as client:
                    found.add(client.recv(20).decode())
            return found

        def started() -> subprocess.Popen[bytes]:
            return subprocess.Popen(["haproxy", "-Ws", "-f", str(config)], stderr=log)

        haproxy, seen = started(), 0
        try:
            for loads, again in enumerate(("start", "reload", "restart", "reload without it"), 1):
                if again == "restart":
                    haproxy.terminate()
                    haproxy.wait(10)
                    haproxy = started()
                elif again != "start":
                    config.write_text(config.read_text().replace(" disabled\n", "\n" if loads == 4 else " disabled\n"))
                end = time.monotonic() + 60
                while (now := Path(log.name).read_text().count("Loading success")) == seen:
                    assert time.monotonic() < end
                    if again.startswith("reload"):
                        # Again and again: a process that has just started can lose the signal.
                        haproxy.send_signal(signal.SIGUSR2)
                    time.sleep(3 if again.startswith("reload") else 0.05)
                seen = now
                assert served() == {"127.0.0.11", "127.0.0.13"} | ({"127.0.0.12"} if loads == 4 else set())
                assert (show_stat(admin).get("master-2") == "MAINT") is (loads < 4)
        finally:
            haproxy.terminate()
            haproxy.wait(10)
            log.close()


def test_haproxys_file_tells_who_is_in_maintenance_where_no_api_is_queried(
    cluster: Cluster, context: PhaseContext, tmp_path: Path
) -> None:
    path = tmp_path / "haproxy.cfg"
    path.write_text(haproxy_config(cluster, replace(context, maintenance=frozenset({"worker-1", "master-3"}))))
    script = DISABLED.script.replace("/etc/haproxy/haproxy.cfg", str(path))
    said = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout
    facts = {"lb-1": Facts({DISABLED: CommandFact(0, said)})}
    assert maintained(cluster, facts, Facts()) == {"master-3": "", "worker-1": ""}
    assert maintained(cluster, facts, Facts({NODES: (node(MAINTENANCE),)})) == {"worker-1": SINCE}
    assert maintained(cluster, facts, Facts({NODES: (node(),)})) == {}, "the API knows better"


def test_a_node_leaves_haproxy_first_and_returns_to_it_last(cluster: Cluster, context: PhaseContext) -> None:
    host, by = cluster.host_named("master-2"), cluster.hosts.masters[0]
    outage = Outage(cluster, host, Reason.MAINTENANCE, by, cluster.hosts.lb, inputs=context)
    steps = [s for p in outage.leave() for s in p.steps]
    assert [s.id for s in steps] == [StepId("maintenance-leave", "lb-1"), StepId("maintenance-drain", "master-1")]
    assert steps[1].needs == {steps[0].id}
    check, back, used = (s for p in outage.back() for s in p.steps)
    assert (back.host, used.host, used.needs) == ("master-1", "lb-1", {check.id, back.id})
    assert "https://10.0.0.12:6443" in back.operations[0].script({}).text


@pytest.mark.parametrize(
    ("operation", "answer", "state"),
    [
        # An upgrade, or whatever else drains the node, does not bring it back.
        ("give_back", node(CORDONED, DRAINED, MAINTENANCE), DONE),
        ("give_back", node(CORDONED, DRAINED, MAINTENANCE, UPGRADE), PENDING),
        ("rejoin_balancer", node(CORDONED, DRAINED, MAINTENANCE), DONE),
        ("rejoin_balancer", node(), PENDING),
        ("end", node(MAINTENANCE), PENDING),
        ("end", node(), DONE),
        ("end", ABSENT, OperationState.UNKNOWN),
    ],
)
def test_only_the_end_of_the_maintenance_brings_a_node_back(
    operation: str, answer: object, state: OperationState
) -> None:
    leaving = ServingNode("worker-1", "https://10.0.0.11:6443", Reason.UPGRADE, ("ingress-http",), version="1.32.13")
    if operation == "end":
        leaving, operation = replace(leaving, reason=Reason.MAINTENANCE), "give_back"
    whole = answer if answer is ABSENT else {**answer, "status": {"nodeInfo": {"kubeletVersion": "v1.32.13"}}}  # type: ignore[dict-item]
    out = CommandFact(0, "ingress-http worker-1 5\n")
    assert getattr(leaving, operation)().status(Facts({NODE: whole, service._SERVERS: out})).state is state


def test_a_node_that_was_drained_for_something_else_is_drained_again_for_maintenance() -> None:
    leaving = ServingNode("worker-1", "https://10.0.0.11:6443", Reason.MAINTENANCE)
    assert leaving.drain().status(Facts({NODE: node(CORDONED, DRAINED)})).state is PENDING
    assert leaving.drain().status(Facts({NODE: node(CORDONED, DRAINED, MAINTENANCE)})).state is DONE


def test_up_goes_on_without_a_machine_that_is_switched_off(cluster: Cluster, context: PhaseContext) -> None:
    """Also without the first master of the file: the others join through another one then."""
    phases = install_phases(cluster, replace(context, seed="master-2"))
    everyone = {step.host for phase in phases for step in phase.steps}
    for name in ("master-1", "worker-1"):
        assert without_hosts(frozenset({name}), phases, Selection()).hosts == everyone - {name}
    assert without_hosts(frozenset({"master-2"}), phases, Selection()) == Selection(), "the others need its steps"


def test_up_does_not_wait_for_a_node_in_maintenance() -> None:
    assert NodesReady().diff(Facts({NODES: (node(MAINTENANCE, ready="False"),)})) is None
    assert NodesReady().diff(Facts({NODES: (node(ready="False"),)})) is not None
