"""VictoriaLogs, from which the sidecar deletes the lines that a collector has sent again after a power cut."""

import json
import re
from collections import Counter
from collections.abc import Iterator
from urllib.parse import urlencode

from mlops_infra.addons.logging.programs.output import say
from mlops_infra.addons.logging.programs.store import MOST_GROUPS, Count, Groups, Store, parsed
from mlops_infra.common.json_types import Json

COLLECTOR = "kubernetes.collector_ip"
MOST_DOUBLES = 1_000_000
REPAIR_ROUNDS = (2, 4, 20)
"""These rounds are counted from the first line of a collector, which needs time to catch up."""
STATIC_PODS = 'file:="/var/log/pods/"* !kubernetes.container_id:*'
ORDERS = {f"!({STATIC_PODS})": "_time", STATIC_PODS: "_msg"}
"""The field that grows along a file. Lines of static pods begin with their time; `_time` is when they were read."""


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
        return {
            name: sum(map(float, re.findall(rf"(?m)^{pattern}\S* (\S+)$", text))) for name, pattern in series.items()
        }

    def groups(self, count: Count) -> Groups:
        by = list(count.labels.values())
        parts = ["_time:5m", *(f'{field}:="{value}"' for field, value in count.fields.items()), f"{by[0]}:*"]
        if count.phrases:
            # vlagent takes the level out of the text of JSON and klog lines.
            parts.append("(" + " or ".join(f'i("{phrase}") or level:i("{phrase}")' for phrase in count.phrases) + ")")
        for row in self.rows(f"{' '.join(parts)} | top {MOST_GROUPS} by ({', '.join(by)})"):
            yield [row.get(field, "") for field in by], int(row["hits"])

    def rows(self, query: str) -> Iterator[dict[str, str]]:
        with self.answer("GET", f"/select/logsql/query?{urlencode({'query': query})}") as answer:
            yield from map(parsed, answer)

    def maintain(self) -> None:
        """Deletes the lines that new collectors have sent again.

        vlagent saves its positions once a minute: after a power cut it sends up to a minute again. Its pod has another
        address then, which is in the field COLLECTOR.
        """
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
        """Counts the lines by a hash of what was logged: the labels and the address of a pod may have changed."""
        kept = "fields _msg" if order == "_msg" else "delete kubernetes.*"
        return Counter(hash(frozenset(row.items())) for row in self.rows(f"{query} | limit {MOST_DOUBLES} | {kept}"))


def between(field: str, first: str, last: str) -> str:
    """Returns a filter of LogsQL for a range that includes both ends."""
    if field == "_msg":
        return f"_msg:>={quoted(first)} _msg:<={quoted(last)}"
    # With fewer digits an end would stand for its whole second or millisecond.
    parts = (moment.removesuffix("Z").partition(".") for moment in (first, last))
    return "_time:[{}, {}]".format(*(f"{whole}.{fraction:0<9}Z" for whole, _, fraction in parts))


def quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
