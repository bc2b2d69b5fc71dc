"""Searches in the central log store."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import parse_qs

import pytest

from mlops_infra.addons.logging.queries import LogQuery, lines_of, request_of
from mlops_infra.addons.logging.stored import find_logs
from mlops_infra.app.logs.from_hosts import Line, source_of
from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.testing.transport import FakeTransport
from mlops_infra.transport import Reply
from mlops_infra.transport.errors import Refused
from reference_platform import pinned_text

HOSTS = """\
name: demo
ssh: {user: o}
hosts:
  lb: [{name: lb1, address: 10.0.0.20}]
  masters: [{name: m1, address: 10.0.0.1}, {name: m2, address: 10.0.0.2}, {name: m3, address: 10.0.0.3}]
  workers: [{name: w1, address: 10.0.0.11}]
"""
LOGGING = "logging: {store: victorialogs, password: {file: password}}\n"
POD = {
    "_time": "2026-12-21T09:00:02.5Z", "_msg": "gone", "host": "w9", "kubernetes.pod_namespace": "shop",
    "kubernetes.pod_name": "web-1", "kubernetes.container_name": "proxy",
}  # fmt: skip
ETCD = {
    "_time": "2026-12-21T09:00:09Z", "_msg": "2026-12-21T09:00:01.123456789Z stderr F no leader", "host": "m1",
    "kubernetes.pod_namespace": "kube-system", "kubernetes.pod_name": "etcd-m1", "kubernetes.container_name": "etcd",
    "file": "/var/log/pods/kube-system_etcd-m1_1/etcd/0.log",
}  # fmt: skip
HAPROXY = {
    "_time": "2026-12-21T09:00:00Z",
    "_msg": "Server api/m1 is DOWN",
    "host": "lb1",
    "SYSLOG_IDENTIFIER": "haproxy",
}
AUDIT = {
    "_time": "2026-12-21T09:00:03Z", "_msg": "/api/v1/namespaces/shop/pods/web-1", "host": "m1",
    "SYSLOG_IDENTIFIER": "audit", "verb": "delete", "user.username": "kim", "responseStatus.code": "200",
}  # fmt: skip
ANSWER = "".join(json.dumps(row) + "\n" for row in (AUDIT, POD, ETCD, HAPROXY))


def site(tmp_path: Path, more: str = LOGGING) -> SiteContext:
    (tmp_path / "password").write_text("geheim")
    (tmp_path / "password").chmod(0o600)
    (tmp_path / "cluster.yaml").write_text(pinned_text(HOSTS + more))
    return open_site(tmp_path / "cluster.yaml", False)


def stored(text: str, rc: int = 0) -> object:
    """A host that answers queries to the store, and has no logs itself."""

    def answer(command: str, stdin: bytes) -> Reply:
        assert "geheim" not in command
        is_query = stdin.startswith(b'user = "admin:geheim"\n') and "logsql" in command
        return Reply(rc, text.encode() if is_query else b"", "curl: (22) 503")

    return answer


def at(second: int, micro: int = 0) -> datetime:
    return datetime(2026, 12, 21, 9, 0, second, micro, tzinfo=UTC)


def test_a_search_asks_the_store_through_one_master(tmp_path: Path) -> None:
    transport = FakeTransport({"m1": stored(ANSWER)})  # type: ignore[dict-item]
    found = find_logs(site(tmp_path), transport, LogQuery(text="x"))
    assert found.lines == (
        Line("lb1", at(0), "haproxy", "Server api/m1 is DOWN"),
        Line("m1", at(1, 123456), "kube-system/etcd-m1", "no leader"),
        Line("w9", at(2, 500000), "shop/web-1/proxy", "gone"),
        Line("m1", at(3), "audit", "kim delete /api/v1/namespaces/shop/pods/web-1 200"),
    )
    assert transport.channels == {"m1": 1}


def test_another_master_is_asked_when_the_first_is_down(tmp_path: Path) -> None:
    transport = FakeTransport(
        {"m2": stored("", 22), "m3": stored(ANSWER)}, unreachable={"m1": Refused("no", host="m1")}
    )  # type: ignore[dict-item]
    assert len(find_logs(site(tmp_path), transport, LogQuery(text="x")).lines) == 4


def test_a_store_that_does_not_respond_is_an_error(tmp_path: Path) -> None:
    transport = FakeTransport(dict.fromkeys(("m1", "m2", "m3"), stored("", 22)))  # type: ignore[arg-type]
    with pytest.raises(InfraError, match="does not respond") as caught:
        find_logs(site(tmp_path), transport, LogQuery(text="x"))
    assert "503" in caught.value.details


def test_a_pod_that_no_host_has_any_more_is_looked_up_in_the_store(tmp_path: Path) -> None:
    names = ("lb1", "m1", "m2", "m3", "w1")
    transport = FakeTransport(dict.fromkeys(names, stored(json.dumps(POD))))  # type: ignore[arg-type]
    found = find_logs(site(tmp_path), transport, LogQuery(source_of("shop/web")))
    assert [line.text for line in found.lines] == ["gone"]
    without = find_logs(site(tmp_path, ""), transport, LogQuery(source_of("shop/web")))
    assert without.lines == []


def test_no_lines_are_not_an_answer_while_the_store_is_down(tmp_path: Path) -> None:
    def answer(command: str, _: bytes) -> Reply:
        return Reply(7 if "logsql" in command else 0, b"", "")

    transport = FakeTransport(dict.fromkeys(("lb1", "m1", "m2", "m3", "w1"), answer))
    found = find_logs(site(tmp_path), transport, LogQuery(source_of("shop/web")))
    assert ([error.brief for error in found.errors], found.exit_code) == (["the log store does not respond"], 3)


def test_a_host_that_is_gone_can_be_named(tmp_path: Path) -> None:
    transport = FakeTransport({"m1": stored(json.dumps(POD))})  # type: ignore[dict-item]
    found = find_logs(site(tmp_path), transport, LogQuery(source_of("kubelet"), "", ("w9",)))
    assert [line.host for line in found.lines] == ["w9"]


def test_a_search_without_a_store_says_how_to_get_one(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no log store"):
        find_logs(site(tmp_path, ""), FakeTransport({}), LogQuery(text="x"))


def test_queries() -> None:
    def asked(name: str, text: str = "", *hosts: str, since: timedelta | None = None) -> str:
        *_, body = request_of(LogQuery(source_of(name) if name else None, text, hosts, 5, since), is_elk=False)
        return parse_qs(body)["query"][0].partition(" | ")[0]

    assert asked("", 'say "hi"', "w1", since=timedelta(days=2)) == r'_time:172800s host:in("w1") *:~"(?i)say\\ \"hi\""'
    assert asked("haproxy") == '(_SYSTEMD_UNIT:="haproxy.service")'
    assert asked("shop/web") == '(kubernetes.pod_namespace:="shop" kubernetes.pod_name:="web"*)'
    assert asked("web") == '(kubernetes.pod_name:="web"*)'
    etcd = 'kubernetes.pod_namespace:="kube-system" kubernetes.pod_name:="etcd-"* kubernetes.container_name:="etcd"'
    assert asked("etcd") == f"({etcd})"


def test_fields_that_were_split_from_a_line_are_shown_and_doubles_are_not() -> None:
    row = json.dumps(POD | {"err": "connection refused", "level": "ERROR", "_stream": "{}"}) + "\n"
    again = row.replace("_stream", "kubernetes.pod_ip")
    assert [line.text for line in lines_of(row + again, is_elk=False)] == ['gone err="connection refused" level=ERROR']


def test_documents_of_opensearch_give_the_same_lines() -> None:
    pod = {"namespace_name": "shop", "pod_name": "web-1", "container_name": "proxy"}
    audit = {
        "SYSLOG_IDENTIFIER": "audit",
        "verb": "delete",
        "user": {"username": "kim"},
        "responseStatus": {"code": 200},
    }
    hits = [
        {"_source": {"@timestamp": row["_time"], "message": row["_msg"], "host": row["host"], **more}}
        for row, more in ((AUDIT, audit), (POD, {"kubernetes": pod}))
    ]
    assert lines_of(json.dumps({"hits": {"hits": hits}}), is_elk=True) == lines_of(ANSWER, is_elk=False)[2:]


def test_half_an_answer_is_not_taken(tmp_path: Path) -> None:
    transport = FakeTransport({"m1": stored(ANSWER[:-9]), "m2": stored(ANSWER)})  # type: ignore[dict-item]
    assert len(find_logs(site(tmp_path), transport, LogQuery(text="x")).lines) == 4


def test_following_reports_a_late_line_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers, seen = [[POD], [POD], [POD, HAPROXY], [POD, HAPROXY]], list[Line]()

    def answer(command: str, _: bytes) -> Reply:
        assert "needle" not in command, "the journal would have it"
        if not answers:
            raise KeyboardInterrupt
        return Reply(0, "\n".join(map(json.dumps, answers.pop(0))).encode(), "")

    monkeypatch.setattr("mlops_infra.addons.logging.stored._PAUSE", 0)
    with pytest.raises(KeyboardInterrupt):
        find_logs(site(tmp_path), FakeTransport({"m1": answer}), LogQuery(text="needle"), seen.append)
    assert [line.host for line in seen] == ["w9", "lb1"]
