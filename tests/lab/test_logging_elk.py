"""The ELK shape with a real OpenSearch. Fluentd, Dashboards, Kibana and Logstash are stand-ins."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from log_store import found, http, logging_with, prometheus, store_pod, wait_for_content_alerts
from platform_lab import HOSTS, PlatformLab, wait_for

from mlops_infra.addons.logging.elk import INDEX
from shipped import PYTHON_PATH

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800), pytest.mark.long, pytest.mark.covers("addons/logging")]


@pytest.fixture(scope="module")
def stored(shipped: PlatformLab) -> Iterator[PlatformLab]:
    with logging_with(shipped, store="opensearch", memory="1Gi"):
        yield shipped


def send(lab: PlatformLab, name: str, count: int = 1000, action: str = "create", **more: Any) -> int:
    """Numbered lines as Fluentd sends them, with both styles of label. Returns the status."""
    body = ""
    for number in range(count):
        pod = {
            "namespace_name": "shop",
            "pod_name": name,
            "labels": {("app", "app.kubernetes.io/name")[number % 2]: "a"},
        }
        line = {"@timestamp": datetime.now(UTC).isoformat(), "message": f"Error {number}", "kubernetes": pod}
        body += f"{json.dumps({action: {'_index': INDEX, '_id': f'{name}{number}'}})}\n{json.dumps(line | more)}\n"
    return http(lab, "writer", "/_bulk", body)[0]


def count(lab: PlatformLab, query: str) -> int:
    http(lab, "admin", f"/{INDEX}/_refresh", method="POST")
    return int(json.loads(http(lab, "reader", f"/{INDEX}/_count?q={query}")[1])["count"])


def test_a_second_up_changes_nothing(stored: PlatformLab) -> None:
    assert stored.json("plan")["empty"]


def test_journals_and_the_lines_of_pods_are_found(stored: PlatformLab) -> None:
    wait_for(lambda: {line["host"] for line in found(stored, "sshd", "--search", "accepted")} == set(HOSTS), every=3)
    assert {line["host"] for line in found(stored, "--search", "accepted", "--since=1h", "--host=lb-1")} == {"lb-1"}
    (logs,) = (check for check in stored.json("smoke", "--full")["checks"] if check["id"] == "logs")
    assert logs["result"] == "ok"


def test_a_repeated_batch_with_both_styles_of_label_is_stored_once(stored: PlatformLab) -> None:
    assert [send(stored, "again") for _ in range(3)] == [200] * 3
    assert count(stored, "kubernetes.pod_name:again") == 1000
    assert count(stored, "kubernetes.pod_name:again+AND+kubernetes.labels.app:a") == 500
    assert [line["text"] for line in found(stored, "shop/again")] == [f"Error {n}" for n in range(1000)]


def test_each_user_can_do_only_its_part(stored: PlatformLab) -> None:
    def tried(user: str) -> list[int]:
        return [http(stored, user, path)[0] for path in (f"/{INDEX}/_search", "/_cat/indices", "/app/home")]

    assert {user: tried(user) for user in ("", "writer", "reader", "admin")} == {
        "": [401] * 3, "writer": [400] * 3, "reader": [200, 400, 400], "admin": [200] * 3,
    }  # fmt: skip
    assert send(stored, "other", action="index") == 400
    address = store_pod(stored, "opensearch")["status"]["podIP"]
    ask = "curl -s -o /dev/null -w '%{http_code}' -d x http://" + address + ":PORT/_bulk || :"
    assert [stored.on("master-1", ask.replace("PORT", port)) for port in ("9200", "5601", "9430")] == [
        "000",
        "000",
        "403",
    ]


def test_content_and_refused_lines_are_reported(stored: PlatformLab) -> None:
    wait_for(lambda: bool(prometheus(stored, 'log_store_refused_lines_total{app="opensearch"} == 0')), every=3)
    assert send(stored, "odd", 3, **{"@timestamp": "yesterday"}) == 200
    wait_for_content_alerts(stored, "worker-2")
    wait_for(lambda: "log lines were dropped" in stored.run("--lab", "--json", "doctor").stdout, every=5)


def test_lines_wait_while_the_disk_is_full(stored: PlatformLab) -> None:
    """No disk has as much free space as the store is told to leave."""

    def leave(size: str | None) -> None:
        marks = {f"cluster.routing.allocation.disk.watermark.{mark}": size for mark in ("low", "high", "flood_stage")}
        assert http(stored, "admin", "/_cluster/settings", json.dumps({"transient": marks}), method="PUT")[0] == 200

    leave("999tb")
    try:
        wait_for(lambda: bool(prometheus(stored, "log_store_read_only == 1")), every=3)
        assert send(stored, "full") == 503
        stored.on("lb-1", "seq 600 | systemd-cat -t full")
        wait_for(lambda: "down" in stored.on("lb-1", "ls /var/lib/mlops-infra/journal"), every=2)
    finally:
        leave(None)
    wait_for(lambda: send(stored, "full") == 200 and count(stored, "SYSLOG_IDENTIFIER:full") >= 600, every=3)
    assert (count(stored, "kubernetes.pod_name:full"), count(stored, "SYSLOG_IDENTIFIER:full")) == (1000, 600)


def test_indices_roll_over_and_old_ones_are_deleted(stored: PlatformLab) -> None:
    def after(**changed: int) -> list[int]:
        """The numbers of the indices after one round of the sidecar with other limits."""
        code = f"import json, sys; sys.path[:1] = {PYTHON_PATH!r}\n"
        code += "from mlops_infra.addons.logging.programs.search import Search\n"
        code += f"Search(json.load(open('/etc/sidecar/settings.json')) | {changed}).maintain()"
        stored.kubectl(f'-n central-logs exec deploy/opensearch -c sidecar -- python3 -c "{code}"')
        return [int(name[-6:]) for name in http(stored, "admin", f"/_cat/indices/{INDEX}?h=index&s=index")[1].split()]

    assert after() == [1]
    assert after(most_bytes=800) == [1, 2]
    assert after() == [1, 2]
    assert after(retention=0) == [2]
    assert send(stored, "later") == 200
    assert count(stored, "kubernetes.pod_name:later") == 1000
    assert after(most_bytes=800) == [2, 3]
    # OpenSearch caches the size of an index for ten seconds (index.store.stats_refresh_interval).
    wait_for(lambda: 2 not in after(most_bytes=800), 60, 3)


def test_elasticsearch_with_logstash_takes_its_place(stored: PlatformLab) -> None:
    stored.config.with_name("tag.conf").write_text('filter { mutate { add_tag => ["seen"] } }\n')
    with logging_with(stored, store="elasticsearch", memory="1Gi", logstash=True, pipelines=["tag.conf"]):
        assert "opensearch" not in stored.kubectl("-n central-logs get deployments,services,pvc")
        wait_for(lambda: count(stored, "kubernetes.container_name:etcd") > 0, every=3)
        assert "stand-in" in http(stored, "admin", "/app/home")[1]
        assert stored.json("plan")["empty"]
