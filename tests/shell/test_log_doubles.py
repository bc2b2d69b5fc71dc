"""The sidecar of the log store deletes what a collector has sent twice, and nothing else: with a real VictoriaLogs."""

from __future__ import annotations

import json
import socket
import subprocess
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest
from products import VICTORIA_LOGS

from mlops_infra.addons.logging.programs.victorialogs import VictoriaLogs

pytestmark = pytest.mark.skipif(VICTORIA_LOGS is None, reason="the lab has not built VictoriaLogs")

OLD, NEW = "10.244.1.2", "10.244.1.3"


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Any]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    words = [str(VICTORIA_LOGS), f"-httpListenAddr=127.0.0.1:{port}", "-delete.enable"]
    with subprocess.Popen(words, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert server.stderr and any("started server" in line for line in server.stderr)
            yield VictoriaLogs({"store_port": port})
        finally:
            server.kill()


def test_only_what_is_there_twice_is_deleted(store: Any) -> None:
    start = (int(time.time()) - 200) * 10**9

    def send(pod: str, collector: str, numbers: Iterable[int], late: int = 0, **fields: str) -> None:
        same = {"pod": pod, "host": "w1", "kubernetes.collector_ip": collector, **fields}
        lines = (json.dumps({"_time": start + (n + late) * 10**8, "_msg": f'{n:03} "é"', **same}) for n in numbers)
        store.ask("POST", "/insert/jsonline?_stream_fields=pod", "\n".join(lines).encode())

    sent = {
        "repeated": (range(51), range(20, 100)),
        "continued": (range(50), range(50, 100)),
        "end-not-on-disk": (range(100), range(20, 90)),
        "gap": ((*range(30), *range(40, 50)), range(20, 100)),
    }
    for pod, (before, after) in sent.items():
        send(pod, OLD, before)
        send(pod, NEW, after)
    send("static", OLD, range(50), file="/var/log/pods/etcd/0.log")
    send("static", NEW, range(20, 100), late=500, file="/var/log/pods/etcd/0.log")
    send("other-field", OLD, range(100), user="a")
    send("other-field", NEW, range(100), user="b")
    send("other-host", OLD, range(100), host="w2")
    send("other-host", NEW, range(100))
    store.ask("GET", "/internal/force_flush")
    for _ in range(4):
        store.maintain()
        while json.loads(store.ask("GET", "/delete/active_tasks")):
            time.sleep(0.1)
    rows = list(store.rows("pod:* | stats by (pod) count() lines, count_uniq(_msg) different"))
    assert {row["different"] for row in rows} == {"100"}
    assert {row["pod"]: int(row["lines"]) for row in rows} == {
        "repeated": 100, "continued": 100, "end-not-on-disk": 100, "static": 100,
        "gap": 120, "other-field": 200, "other-host": 200,
    }  # fmt: skip
