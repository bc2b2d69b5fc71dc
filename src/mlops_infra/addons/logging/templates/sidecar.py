"""Runs in the pod of the log store, with Python's standard library only. Written by mlops-infra.

For every store it serves the same /health and /metrics, and prints the cluster's events, so that they are collected
like any log. For OpenSearch and Elasticsearch it also keeps the indices, and passes new lines on as `create` only.
From VictoriaLogs it deletes the lines that a collector has sent again after a power cut.

Its argument is a JSON file: see `phases/addons/logging/store.py`.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import signal
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlencode

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
NAMESPACE, CONTAINER = "kubernetes.pod_namespace", "kubernetes.container_name"
COLLECTOR = "kubernetes.collector_ip"
MOST_GROUPS = 50
MOST_BYTES = 64 * 2**20
MOST_DOUBLES = 1_000_000
REPAIR_ROUNDS = (2, 4, 20)
"""Counted from the first line of a collector; it needs time to catch up."""
STATIC_PODS = 'file:="/var/log/pods/"* !kubernetes.container_id:*'
ORDERS = {f"!({STATIC_PODS})": "_time", STATIC_PODS: "_msg"}
"""The field that grows along a file. Lines of static pods begin with their time; `_time` is when they were read."""
Json = dict[str, Any]
Groups = Iterator[tuple[list[str], int]]


class Count(NamedTuple):
    """The lines of five minutes that have these `fields` and one of the `phrases`, by `labels` (name: field)."""

    fields: dict[str, str]
    phrases: tuple[str, ...]
    labels: dict[str, str]


COUNTS = {
    "all": Count({}, (), {"host": "host"}),
    "error": Count({}, ("error", "fatal", "panic", "exception"), {"namespace": NAMESPACE, "container": CONTAINER}),
    "audit": Count({"SYSLOG_IDENTIFIER": "audit"}, (), {"user": "user.username"}),
    # The words of mm/oom_kill.c in Linux, wal.go in etcd, and eviction_manager.go in the kubelet.
    "oom_kill": Count({"SYSLOG_IDENTIFIER": "kernel"}, ("out of memory: Killed process",), {"host": "host"}),
    "etcd_slow": Count({NAMESPACE: "kube-system", CONTAINER: "etcd"}, ("slow fdatasync",), {"host": "host"}),
    "eviction": Count({"SYSLOG_IDENTIFIER": "kubelet"}, ("pod is evicted successfully",), {"host": "host"}),
}


class Store:
    """All methods raise OSError or HTTPException where the store does not respond, or responds with an error."""

    def __init__(self, settings: Json) -> None:
        self.settings = settings

    def ask(self, method: str, path: str, body: bytes | None = None, timeout: float = 30) -> bytes:
        with self.answer(method, path, body, timeout) as answer:
            return answer.read()

    @contextmanager
    def answer(self, method: str, path: str, body: bytes | None = None, timeout: float = 30) -> Iterator[HTTPResponse]:
        with closing(HTTPConnection("127.0.0.1", self.settings["store_port"], timeout=timeout)) as link:
            link.request(method, path, body, {"Content-Type": "application/json"})
            answer = link.getresponse()
            if answer.status >= 300:
                raise OSError(f"{method} {path.partition('?')[0]}: {answer.status} {answer.read(400)!r}")
            yield answer


class VictoriaLogs(Store):
    def __init__(self, settings: Json) -> None:
        super().__init__(settings)
        self.rounds: Counter[tuple[str, str]] = Counter()

    def check(self) -> None:
        self.ask("GET", "/health", timeout=3)

    def state(self) -> dict[str, float]:
        text = self.ask("GET", "/metrics").decode()
        series = {
            "used_bytes": "vl_data_size_bytes",
            "free_bytes": "vl_free_disk_space_bytes",
            "read_only": "vl_storage_is_read_only",
            # Lines from before the retention, as a host has them that was off for long, are no loss.
            "refused_lines_total": 'vl_rows_dropped_total(?!.reason="too_small_timestamp")',
        }
        return {name: sum(map(float, re.findall(rf"(?m)^{one}\S* (\S+)$", text))) for name, one in series.items()}

    def groups(self, count: Count) -> Groups:
        by = list(count.labels.values())
        parts = ["_time:5m", *(f'{field}:="{value}"' for field, value in count.fields.items()), f"{by[0]}:*"]
        if count.phrases:
            # vlagent takes the level out of the text of JSON and klog lines.
            parts.append("(" + " or ".join(f'i("{one}") or level:i("{one}")' for one in count.phrases) + ")")
        for row in self.rows(f"{' '.join(parts)} | top {MOST_GROUPS} by ({', '.join(by)})"):
            yield [row.get(field, "") for field in by], int(row["hits"])

    def rows(self, query: str) -> Iterator[dict[str, str]]:
        with self.answer("GET", f"/select/logsql/query?{urlencode({'query': query})}") as answer:
            yield from map(parsed, answer)

    def maintain(self) -> None:
        """vlagent saves its positions once a minute: after a power cut it sends up to a minute again. Its pod has
        another address then, which is in the field COLLECTOR."""
        newest = f"stats by (host, {COLLECTOR}) max(_time) at | last 1 by (at) partition by (host)"
        for row in list(self.rows(f"_time:5m {COLLECTOR}:* | {newest}")):
            sender = row.get("host", ""), row[COLLECTOR]
            self.rounds[sender] += 1
            if self.rounds[sender] in REPAIR_ROUNDS:
                self.delete_doubles(*sender)

    def delete_doubles(self, host: str, collector: str) -> None:
        """Deletes only lines of this collector, and only where each of them is there from an earlier one."""
        new = f"{COLLECTOR}:={quoted(collector)}"
        for source, order in ORDERS.items():
            lines = f"host:={quoted(host)} {COLLECTOR}:* {source}"
            ends = f"min({order}) if ({new}) a, max({order}) if ({new}) b, max({order}) if (!{new}) c"
            for row in list(self.rows(f"{lines} | stats by (_stream_id) {ends} | filter a:* c:*")):
                spans = (between(order, row["a"], row[end]) for end in "bc")
                both = f"{lines} _stream_id:{row['_stream_id']} {' '.join(spans)}"
                again = self.digests(f"{both} {new}", order)
                if 0 < again.total() < MOST_DOUBLES and again <= self.digests(f"{both} !{new}", order):
                    self.ask("POST", f"/delete/run_task?{urlencode({'filter': f'{both} {new}'})}")
                    say(f"deleting {again.total()} lines that {quoted(host)} has sent twice")

    def digests(self, query: str, order: str) -> Counter[int]:
        """Of what was logged: labels and the address of its pod may have changed since."""
        kept = "fields _msg" if order == "_msg" else "delete kubernetes.*"
        return Counter(hash(frozenset(row.items())) for row in self.rows(f"{query} | limit {MOST_DOUBLES} | {kept}"))


def between(field: str, first: str, last: str) -> str:
    """A filter of LogsQL, with both ends."""
    if field == "_msg":
        return f"_msg:>={quoted(first)} _msg:<={quoted(last)}"
    # With fewer digits an end would stand for its whole second or millisecond.
    parts = (one.removesuffix("Z").partition(".") for one in (first, last))
    return "_time:[{}, {}]".format(*(f"{whole}.{fraction:0<9}Z" for whole, _, fraction in parts))


def quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


class Search(Store):
    """OpenSearch or Elasticsearch, without their lifecycle plugins: numbered indices behind one alias."""

    def __init__(self, settings: Json) -> None:
        super().__init__(settings)
        self.alias: str = settings["index"]
        self.refused = 0

    def api(self, method: str, path: str, body: Json | None = None) -> Any:
        return json.loads(self.ask(method, path, json.dumps(body).encode() if body else None))

    def check(self) -> None:
        self.ask("GET", f"/_alias/{self.alias}", timeout=3)

    def indices(self) -> list[Json]:
        """The oldest first; the last one is written to."""
        return list(self.api("GET", f"/_cat/indices/{self.alias}-*?format=json&bytes=b&h=index,ss,cd&s=index"))

    def maintain(self) -> None:
        """Deletes old indices, and starts a new one every day. Deleting comes first: a full disk blocks the rest."""
        indices, limit = self.indices(), self.settings["most_bytes"]
        used = sum(int(one["ss"] or 0) for one in indices)
        while len(indices) > 1:
            # An index got its last line when the next one was created.
            if used <= limit and time.time() - int(indices[1]["cd"]) / 1000 < self.settings["retention"]:
                break
            oldest = indices.pop(0)
            self.api("DELETE", f"/{oldest['index']}")
            used -= int(oldest["ss"] or 0)
            say(f"deleted the index {oldest['index']}")
        self.api("PUT", f"/_index_template/{self.alias}", self.template())
        if not indices:
            self.api("PUT", f"/{self.alias}-000001", {"aliases": {self.alias: {"is_write_index": True}}})
        self.api("POST", f"/{self.alias}/_rollover", {"conditions": {"max_age": "1d", "max_size": f"{limit // 8}b"}})

    def template(self) -> Json:
        word = {"type": "keyword", "ignore_above": 1024}
        is_opensearch = self.api("GET", "/")["version"].get("distribution") == "opensearch"
        # As objects, the labels `app` and `app.kubernetes.io/name` would refuse each other.
        flat = {"type": "flat_object" if is_opensearch else "flattened"}
        pod: Json = dict.fromkeys(("namespace_name", "pod_name", "container_name", "container_image"), word)
        # Fluentd's name, and vlagent's for queries that fit both stores.
        pod |= {"labels": flat, "pod_namespace": {"type": "alias", "path": "kubernetes.namespace_name"}}
        fields = {
            "@timestamp": {"type": "date_nanos"},
            "message": {"type": "text"},
            "kubernetes": {"dynamic": False, "properties": pod},
            "user": {"dynamic": False, "properties": {"username": word}},
            "annotations": {"enabled": False},
        }
        words = [{"words": {"match_mapping_type": "string", "mapping": word}}]
        settings = {"number_of_replicas": 0, "codec": "best_compression", "refresh_interval": "2s"}
        return {
            "index_patterns": [f"{self.alias}-*"],
            "priority": 200,  # Elasticsearch's own templates and Fluentd's have 100
            "template": {
                "settings": settings | {"max_result_window": self.settings["most_lines"]},
                "mappings": {"date_detection": False, "dynamic_templates": words, "properties": fields},
            },
        }

    def state(self) -> dict[str, float]:
        (node,) = self.api("GET", "/_nodes/_local/stats/fs")["nodes"].values()
        blocks = self.ask("GET", f"/{self.alias}/_settings/index.blocks.*")
        return {
            "used_bytes": sum(int(one["ss"] or 0) for one in self.indices()),
            "free_bytes": node["fs"]["total"]["available_in_bytes"],
            "read_only": int(b'"true"' in blocks),
            "refused_lines_total": self.refused,
        }

    def groups(self, count: Count) -> Groups:
        asked = [{"range": {"@timestamp": {"gte": "now-5m"}}}, *({"term": {k: v}} for k, v in count.fields.items())]
        asked.append({"bool": {"should": [{"match_phrase": {"message": one}} for one in count.phrases]}})
        sources = [{name: {"terms": {"field": field}}} for name, field in count.labels.items()]
        by = {"by": {"composite": {"size": 2000, "sources": sources}}}
        found = self.api(
            "POST", f"/{self.alias}/_search", {"size": 0, "query": {"bool": {"filter": asked}}, "aggs": by}
        )
        for group in sorted(found["aggregations"]["by"]["buckets"], key=lambda one: -one["doc_count"])[:MOST_GROUPS]:
            yield [group["key"][name] for name in count.labels], group["doc_count"]

    def create(self, entries: Iterable[tuple[str, bytes]]) -> Json:
        """Stores documents by id: what is there already is not stored again. Returns the answer of the bulk API.

        Raises OSError if the batch has to be sent again, as at a full disk.
        """
        body = b"".join(b'{"create":{"_id":%s}}\n%s\n' % (json.dumps(key).encode(), text) for key, text in entries)
        answer: Json = json.loads(self.ask("POST", f"/{self.alias}/_bulk?require_alias=true", body, timeout=300))
        failed = [item["create"] for item in answer["items"] if item["create"]["status"] not in (201, 409)]
        if later := [one for one in failed if one["status"] != 400]:
            raise OSError(later[0]["error"]["reason"])
        if failed:
            self.refused += len(failed)
            say(f"the store refuses {len(failed)} lines: {failed[0]['error']['reason'][:300]}")
        return answer


def from_fluentd(body: bytes, _: str) -> Iterator[tuple[str, bytes]]:
    """A bulk request. Other actions than `create` would let a node change or read the lines of others."""
    lines = body.splitlines()
    for action, document in zip(lines[::2], lines[1::2], strict=True):
        yield str(json.loads(action)["create"]["_id"]), json.dumps(dict(parsed(document))).encode()


def from_logstash(body: bytes, _: str) -> Iterator[tuple[str, bytes]]:
    """A list of events. A filter may have split one, so Fluentd's id is only a part of the new one."""
    for event in parsed(body):
        key = id_of(json.dumps(event, sort_keys=True))
        event.pop("_hash", None)
        yield key, json.dumps(event).encode()


def from_journal(body: bytes, query: str) -> Iterator[tuple[str, bytes]]:
    """Lines of journalctl, as hosts send them to VictoriaLogs."""
    host = parse_qs(query)["extra_fields"][0].removeprefix("host=")
    for entry in map(parsed, body.splitlines()):
        seconds, micro = divmod(int(entry["__REALTIME_TIMESTAMP"]), 10**6)
        at = time.strftime(f"%Y-%m-%dT%H:%M:%S.{micro:06}Z", time.gmtime(seconds))
        document = {"@timestamp": at, "host": host, "message": str(entry.pop("MESSAGE", ""))}
        document |= {name: value for name, value in entry.items() if not name.startswith(("__", "_BOOT_ID"))}
        yield id_of(host + entry["__CURSOR"]), json.dumps(document).encode()


def parsed(text: bytes) -> Any:
    return json.loads(text.decode(errors="replace"))


def id_of(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


SENDERS = {"/_bulk": from_fluentd, "/insert/logstash": from_logstash, "/insert/jsonline": from_journal}


class Server(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, settings: Json) -> None:
        super().__init__(("", settings["port"]), Handler)
        self.store = Search(settings) if "index" in settings else VictoriaLogs(settings)
        self.counted: list[str] = []

    def count(self) -> None:
        """Apart from scrapes: every pod can ask for /metrics, and these queries read five minutes of logs."""
        found = []
        try:
            for kind, count in COUNTS.items():
                for values, lines in self.store.groups(count):
                    plain = (re.sub(r'[^ -~]|["\\]', "?", value) for value in values)
                    labels = "".join(f',{name}="{value}"' for name, value in zip(count.labels, plain, strict=True))
                    found.append(f'log_lines_5m{{kind="{kind}"{labels}}} {lines}\n')
        finally:
            self.counted = found

    def metrics(self) -> str:
        state = self.store.state() | {"volume_bytes": self.store.settings["volume"]}
        return "".join([*(f"log_store_{name} {value}\n" for name, value in state.items()), *self.counted])


class Handler(BaseHTTPRequestHandler):
    server: Server
    timeout = 60

    def do_GET(self) -> None:
        try:
            self.server.store.check()
            self.respond(200, self.server.metrics() if self.path == "/metrics" else "ok\n")
        except (OSError, HTTPException) as error:
            self.respond(503, str(error))

    def do_POST(self) -> None:
        store, (path, _, query) = self.server.store, self.path.partition("?")
        # vmauth, in the same pod, has checked the password.
        if self.client_address[0] != "127.0.0.1" or not isinstance(store, Search) or path not in SENDERS:
            return self.respond(403, "not allowed\n")
        try:
            size = int(self.headers["Content-Length"])
            if not 0 < size <= MOST_BYTES:
                raise ValueError(f"{size} bytes")
            entries = list(SENDERS[path](self.rfile.read(size), query))
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            return self.respond(400, f"not a batch of new lines: {error!r}\n")
        try:
            return self.respond(200, json.dumps(store.create(entries)), "application/json")
        except (OSError, HTTPException) as error:
            return self.respond(503, str(error))

    def respond(self, status: int, text: str, kind: str = "text/plain; version=0.0.4") -> None:
        body = text.encode()
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        # Elasticsearch's client, which Fluentd uses, refuses a first answer without it.
        self.send_header("X-Elastic-Product", "Elasticsearch")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        """Silent: a line for each batch would cause the next batch."""


class Events:
    """Prints the events of the cluster from now on. The API keeps them for one hour."""

    version = ""

    def watch(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(ACCOUNT / "ca.crt")
        link = HTTPSConnection(os.environ["KUBERNETES_SERVICE_HOST"], 443, timeout=90, context=context)
        since = f"watch=1&allowWatchBookmarks=1&timeoutSeconds=60&resourceVersion={self.version}"
        login = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"}
        link.request("GET", f"/api/v1/events?{since if self.version else 'limit=1'}", headers=login)
        with link.getresponse() as answer:
            if answer.status != 200:
                raise OSError(f"the API responds with {answer.status}")
            for change in map(json.loads, answer):
                event = change.get("object", change)
                # The error of a version that is too old has none: the next call starts anew.
                self.version = event["metadata"].get("resourceVersion", "")
                if change.get("type") in ("ADDED", "MODIFIED"):
                    about = event["involvedObject"]
                    name = "/".join(about[part] for part in ("namespace", "name") if part in about)
                    what = f"{event.get('type')} {event.get('reason')} {about.get('kind')} {name}"
                    say(f"event {what}: {event.get('message', '')}")


def say(text: str) -> None:
    sys.stdout.write(" ".join(text.split()) + "\n")
    sys.stdout.flush()


def repeat(work: Callable[[], None], seconds: float) -> None:
    """In the background, for ever. A failure is printed once, and tried again soon."""

    def loop() -> None:
        said = ""
        while True:
            try:
                work()
                said = ""
            except Exception as error:
                if repr(error) != said:
                    say(f"cannot {work.__name__}, trying again: {error!r}")
                said = repr(error)
            time.sleep(3 if said else seconds)

    threading.Thread(target=loop, daemon=True).start()


def main() -> None:
    # The first process of a container has no default handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    server = Server(json.loads(Path(sys.argv[1]).read_text()))
    repeat(server.count, 30)
    repeat(Events().watch, 1)
    repeat(server.store.maintain, 30)
    server.serve_forever()


if __name__ == "__main__":
    main()
