"""Central logs with VictoriaLogs on real hosts: all sources, who may read, and what faults lose or double."""

from __future__ import annotations

import json
import logging
import signal
import time
from collections.abc import Iterator

import pytest
from log_store import (
    apply,
    arrive_once,
    counts,
    found,
    home,
    http,
    logging_with,
    prometheus,
    rows,
    talk,
    wait_for_content_alerts,
)
from platform_lab import HOSTS, WEBSITE, PlatformLab, wait_for, website

from mlops_infra.addons.logging.addon import ADDON as LOGGING

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1800),
    pytest.mark.long,
    pytest.mark.covers("addons/logging", "app/logs"),
]


@pytest.fixture(scope="module")
def stored(shipped: PlatformLab) -> Iterator[PlatformLab]:
    with logging_with(shipped, store="victorialogs"):
        yield shipped
        shipped.kubectl("delete pods -l app=talker")


def test_a_second_up_changes_nothing(stored: PlatformLab) -> None:
    assert stored.json("plan")["empty"]


def test_the_store_is_not_deleted_without_the_flag(stored: PlatformLab) -> None:
    before = stored.config.read_text()
    stored.config.write_text(before.replace('"victorialogs"', '"none"'))
    try:
        refused = stored.run("--lab", "up", "--yes")
    finally:
        stored.config.write_text(before)
    assert refused.returncode and "--allow-log-loss" in refused.stderr
    assert rows(stored, "* | limit 1")


def test_a_deleted_pod_leaves_its_lines_its_events_and_who_deleted_it(stored: PlatformLab) -> None:
    node = talk(stored, "gone", 60, 1000)
    stored.kubectl("delete pod gone --wait")
    stored.on(node, "rm -rf /var/log/pods/default_gone_*")  # as the kubelet does within a minute
    assert [line["source"] for line in found(stored, "default/gone")] == ["default/gone/talker"] * 60
    said = "kubernetes-admin delete /api/v1/namespaces/default/pods/gone 200"
    wait_for(lambda: said in {line["text"] for line in found(stored, "--search", "kubernetes-admin")}, every=3)
    wait_for(lambda: bool(found(stored, "--search", "Killing Pod default/gone")), every=3)


def test_journals_of_all_hosts_and_the_control_plane_are_found(stored: PlatformLab) -> None:
    assert {line["host"] for line in found(stored, "sshd", "--search", "accepted")} == set(HOSTS)
    assert found(stored, "haproxy", "--search", "master-1", "--since", "1d", "--host", "lb-1")
    for name, text in (("apiserver", "controller"), ("etcd", "raft")):
        assert {line["host"] for line in found(stored, name, "--search", text)} == set(HOSTS[1:4])


def test_requests_to_an_ingress_are_fields(stored: PlatformLab) -> None:
    apply(stored, website())
    stored.kubectl("rollout status deployment/web --timeout=120s")

    def is_there() -> bool:
        stored("lab", "curl", "--", "-s", "-H", f"Host: {WEBSITE}", "http://10.110.190.21/missing")
        return bool(rows(stored, f'RequestHost:="{WEBSITE}" RequestPath:="/missing" DownstreamStatus:=404'))

    wait_for(is_there, every=3)
    assert f"RequestHost={WEBSITE}" in found(stored, "ingress", "--search", WEBSITE)[-1]["text"]
    stored.kubectl("delete ingress,service,deployment web")


def test_a_search_is_followed(stored: PlatformLab) -> None:
    child = stored.start("--lab", "logs", "--search", "followed 1", "-f")
    assert child.stdout
    try:
        for number in (11, 12):
            stored.on("lb-1", f"echo followed $(({number})) | systemd-cat")
            assert f"followed {number}" in child.stdout.readline()
    finally:
        child.send_signal(signal.SIGINT)
        rest, errors = child.communicate(timeout=30)
    assert not rest and "Traceback" not in errors


def test_each_user_can_do_only_its_part(stored: PlatformLab) -> None:
    def tried(user: str) -> list[int]:
        asked = (("/select/logsql/query?query=*&limit=1", ""), ("/insert/jsonline", '{"_msg":"a"}'), ("/flags", ""))
        return [http(stored, user, path, body)[0] for path, body in asked]

    assert {user: tried(user) for user in ("", "writer", "reader", "admin")} == {
        "": [401, 401, 401], "writer": [400, 200, 400], "reader": [200, 400, 400], "admin": [200, 200, 200],
    }  # fmt: skip
    stored.kubectl("create clusterrolebinding onlooker --clusterrole=mlops-infra:auditor --user=onlooker")
    may = "-n central-logs --as onlooker auth can-i get secret/{} || :".format
    answers = [stored.kubectl(may(name)).strip() for name in ("mlops-infra-log-readers", "log-store", "log-writers")]
    stored.kubectl("delete clusterrolebinding onlooker")
    assert answers == ["yes", "no", "no"]


def test_alerts_on_content_fire_and_every_panel_has_data(stored: PlatformLab) -> None:
    wait_for_content_alerts(stored, "worker-3")
    board = LOGGING.all_dashboards()[0]
    assert not [
        query for graph in board["graphs"] for query in graph["queries"].values() if not prometheus(stored, query)
    ]
    assert not [query for query in board["logs"].values() if not rows(stored, query)]


def test_the_smoke_test_finds_its_lines(stored: PlatformLab) -> None:
    (logs,) = (check for check in stored.json("smoke", "--full")["checks"] if check["id"] == "logs")
    assert logs["result"] == "ok"


def test_a_busy_container_from_its_first_line_over_rotations(stored: PlatformLab) -> None:
    node = talk(stored, "busy", 270_000, 6000)
    arrive_once(stored, {"busy": 270_000})
    assert len(stored.on(node, "ls /var/log/pods/default_busy_*/talker").split()) >= 3
    labelled = 'kubernetes.pod_labels.app:=talker "kubernetes.pod_labels.app.kubernetes.io/name":=talker'
    assert rows(stored, f"kubernetes.pod_name:=busy {labelled} | count() lines") == [{"lines": "270000"}]


def both_talk(lab: PlatformLab, name: str) -> dict[str, int]:
    """A pod and the load balancer's journal, for a minute."""
    talk(lab, name, 30_000, 500)
    lab.on("lb-1", f"systemd-run sh -c 'for i in `seq 600`; do echo {name}-journal $$i; sleep 0.1; done'")
    return {name: 30_000, f"{name}-journal": 600}


def test_the_store_is_away(stored: PlatformLab) -> None:
    wanted = both_talk(stored, "away")
    stored.kubectl("-n central-logs scale deployment/victoria-logs --replicas=0")
    time.sleep(30)
    assert "does not respond" in stored.run("--lab", "logs", "--search", "away").stderr
    stored.kubectl("-n central-logs scale deployment/victoria-logs --replicas=1")
    arrive_once(stored, wanted)


def test_the_store_is_frozen(stored: PlatformLab) -> None:
    wanted = both_talk(stored, "frozen")
    stored.on(home(stored), "p=$(pidof victoria-logs-prod) && kill -STOP $p && sleep 70 && kill -CONT $p")
    arrive_once(stored, wanted)


def test_the_store_is_full(stored: PlatformLab) -> None:
    """No disk has as much free space as the store is told to leave."""

    def reported() -> bool:
        said = stored.run("--lab", "--json", "doctor").stdout
        return "the log store refuses new lines" in said and "log lines wait on" in said

    wanted = both_talk(stored, "full")
    flag = {
        "op": "add",
        "path": "/spec/template/spec/containers/0/args/-",
        "value": "-storage.minFreeDiskSpaceBytes=999TB",
    }
    stored.kubectl(f"-n central-logs patch deployment victoria-logs --type json -p '{json.dumps([flag])}'")
    try:
        wait_for(reported, 300, 10)
    finally:
        stored("--lab", "logging", "apply", "--yes")
    arrive_once(stored, wanted)


def test_a_node_loses_power(stored: PlatformLab) -> None:
    node = talk(stored, "cut", 10**6, 200)
    time.sleep(15)
    stored("lab", "fail", "power", node)
    assert stored.json("logs", "default/cut", rc=3)["lines"]
    stored("lab", "heal")
    written = int(stored.on(node, "cat /var/log/pods/default_cut_*/talker/0.log | wc -l"))
    wait_for(lambda: counts(stored, "cut")[0] == written, 240, 3)
    assert len(found(stored, "default/cut", "--search", "xxx")) == written
    logging.getLogger(__name__).warning("%d lines written, %d stored at first", written, counts(stored, "cut")[1])
    wait_for(lambda: counts(stored, "cut") == (written, written), 240, 3)
    time.sleep(35)  # one more round of the sidecar
    assert counts(stored, "cut") == (written, written)


def test_api_servers_that_cannot_start_are_heard_while_none_runs(stored: PlatformLab) -> None:
    masters, manifest = {name for name in HOSTS if "master" in name}, "/etc/kubernetes/manifests/kube-apiserver.yaml"
    try:
        for name in masters:
            stored.on(name, f"sed -i s/--secure-port/--misspelt-port/ {manifest}")
        asked = ("apiserver", "--search", "unknown flag: --misspelt-port")
        wait_for(lambda: {line["host"] for line in found(stored, *asked)} == masters, 180, 3)
    finally:
        for name in masters:
            stored.on(name, f"sed -i s/--misspelt-port/--secure-port/ {manifest}")
        wait_for(lambda: stored.kubectl("get --raw /readyz || :") == "ok", 180, 3)
