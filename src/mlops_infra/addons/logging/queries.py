"""A search in the central logs, in the language of each store, and their answers as lines."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any
from urllib.parse import urlencode

from mlops_infra.addons.logging.elk import INDEX, MOST_LINES
from mlops_infra.addons.logging.victorialogs import NO_TEXT
from mlops_infra.app.logs.from_hosts import Line, Source, parse_line, parse_time

__all__ = ["LogQuery", "lines_of", "request_of"]

_NOT_SAID = re.compile(r"_.*|kubernetes\..*|host|output_stream|thread_id")
"""Fields that collectors add to the line of a pod."""


@dataclass(frozen=True, slots=True)
class LogQuery:
    """The newest `lines` that match all that is given. Case does not matter in `text`."""

    source: Source | None = None
    text: str = ""
    hosts: Sequence[str] = ()
    lines: int = 100
    since: timedelta | None = None


def request_of(query: LogQuery, *, is_elk: bool) -> tuple[str, str, str]:
    """Path, content type and body of a POST request."""
    if is_elk:
        return f"/{INDEX}/_search?allow_partial_search_results=false", "application/json", json.dumps(_query_dsl(query))
    return "/select/logsql/query", "application/x-www-form-urlencoded", urlencode({"query": _logsql(query)})


def lines_of(answer: str, *, is_elk: bool) -> list[Line]:
    """The oldest first. Raises ValueError or KeyError for what is no whole answer to `request_of`."""
    if is_elk:
        rows = [_as_row(hit["_source"]) for hit in json.loads(answer)["hits"]["hits"]]
    else:
        # Only at line feeds, as for logs on hosts.
        rows = [json.loads(row) for row in answer.split("\n") if row]
    # Lines that are equal to the nanosecond were sent again after a power cut, maybe with another address of their pod.
    return [line for _, line in dict.fromkeys((row["_time"], _line(row)) for row in reversed(rows))]


def _logsql(query: LogQuery) -> str:
    """https://docs.victoriametrics.com/victorialogs/logsql/"""
    parts = [f"_time:{int(query.since.total_seconds())}s"] if query.since else []
    if query.hosts:
        parts.append(f"host:in({','.join(map(_quoted, query.hosts))})")
    if query.source:
        choices = (
            " ".join(f"{field}:={_quoted(name.rstrip('*'))}{'*' * name.endswith('*')}" for field, name in one.items())
            for one in _choices(query.source)
        )
        parts.append(f"({' or '.join(choices)})")
    if query.text:
        # In all fields: vlagent splits JSON and klog lines, and an error is often in `err`.
        parts.append(f"*:~{_quoted(f'(?i){re.escape(query.text)}')}")
    return f"{' '.join(parts) or '*'} | sort by (_time) desc limit {query.lines}"


def _query_dsl(query: LogQuery) -> dict[str, Any]:
    parts: list[dict[str, Any]] = []
    if query.since:
        parts.append({"range": {"@timestamp": {"gte": f"now-{int(query.since.total_seconds())}s"}}})
    if query.hosts:
        parts.append({"terms": {"host": list(query.hosts)}})
    if query.source:
        choices = ([{"wildcard": {field: name}} for field, name in one.items()] for one in _choices(query.source))
        parts.append({"bool": {"should": [{"bool": {"filter": one}} for one in choices]}})
    if query.text:
        parts.append({"multi_match": {"query": query.text, "type": "phrase", "fields": ["message", "user.username"]}})
    return {"query": {"bool": {"filter": parts}}, "sort": {"@timestamp": "desc"}, "size": min(query.lines, MOST_LINES)}


def _choices(source: Source) -> Iterator[dict[str, str]]:
    """Values by field, which may end with `*`. A line of the source has all values of one choice."""
    if source.kind == "unit":
        yield {"_SYSTEMD_UNIT": f"{source.what[0]}.service"}
        return
    for pattern in source.what:
        space, _, rest = pattern.partition("_")
        pod, _, container = rest.partition("/")
        names = {"pod_namespace": space, "pod_name": pod, "container_name": container}
        yield {f"kubernetes.{field}": name for field, name in names.items() if name != "*"}


def _as_row(document: dict[str, Any]) -> dict[str, str]:
    """A document of OpenSearch with the field names of VictoriaLogs."""

    def value(path: str) -> str:
        found: Any = document
        for key in path.split("."):
            found = found.get(key, "") if isinstance(found, dict) else ""
        return str(found)

    same = ["host", "kubernetes.pod_name", "kubernetes.container_name"]
    same += [] if value(same[1]) else ["SYSLOG_IDENTIFIER", "verb", "user.username", "responseStatus.code"]
    other = {"_time": "@timestamp", "_msg": "message", "kubernetes.pod_namespace": "kubernetes.namespace_name"}
    return {name: value(other.get(name, name)) for name in (*same, *other)}


def _line(row: dict[str, str]) -> Line:
    pod, container = row.get("kubernetes.pod_name", ""), row.get("kubernetes.container_name", "")
    host, text, at = row.get("host", ""), row.get("_msg", ""), parse_time(row["_time"])
    if not pod:
        if verb := row.get("verb"):  # of the audit log
            text = f"{row.get('user.username', '')} {verb} {text} {row.get('responseStatus.code', '')}"
        return Line(host, at, row.get("SYSLOG_IDENTIFIER", ""), text)
    source = f"{row.get('kubernetes.pod_namespace', '')}/{pod}" + ("" if pod.startswith(container) else f"/{container}")
    # vlagent stores the lines of the control plane as they are in the file, with their own time.
    if row.get("file", "").startswith("/var/log/pods/") and (line := parse_line(host, source, text)).at:
        return line
    fields = [f"{k}={_quoted(v) if ' ' in v else v}" for k, v in sorted(row.items()) if not _NOT_SAID.fullmatch(k)]
    return Line(host, at, source, " ".join(fields if fields and text == NO_TEXT else [text, *fields]))


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
