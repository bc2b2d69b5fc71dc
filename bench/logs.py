"""Central logs on the reference platform: what they add, what collecting costs, and VictoriaLogs beside OpenSearch.

python bench/logs.py        exit 1: more than 250 MiB, or an `up` without changes more than 0.2 s longer
"""

from __future__ import annotations

import json
import os
import random
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlencode

from common import median, run
from log_store import arrive_once, http, store_pod, talk
from own_lab import PROGRAM, Lab, bench_lab
from platform_lab import PlatformLab
from results import publish

from mlops_infra.addons.logging.elk import INDEX

MOST_MIB, MOST_SECONDS = 250, 0.2
LINES, BATCH = 1_000_000, 20_000
NEWEST = {"size": 100, "sort": {"@timestamp": "desc"}}
COUNT = {"size": 0, "track_total_hits": True}
QUESTIONS: dict[str, tuple[str, dict[str, Any]]] = {
    "count a word": ("unreachable | count()", {"query": {"match": {"message": "unreachable"}}, **COUNT}),
    "count a part of a word": ('~"reach" | count()', {"query": {"wildcard": {"message": "*reach*"}}, **COUNT}),
    "newest 100 with a phrase": (
        '"is unreachable" | last 100 by (_time)',
        {"query": {"match_phrase": {"message": "is unreachable"}}, **NEWEST},
    ),
    "newest 100 of a pod": (
        "kubernetes.pod_name:=job-7 | last 100 by (_time)",
        {"query": {"term": {"kubernetes.pod_name": "job-7"}}, **NEWEST},
    ),
    "lines by pod": (
        "* | top 10 by (kubernetes.pod_name)",
        {"size": 0, "aggs": {"by": {"terms": {"field": "kubernetes.pod_name"}}}},
    ),
}


def usage(lab: Lab, pattern: str, *hosts: str) -> tuple[float, float]:
    """MiB without mapped files, and CPU seconds, of the processes whose command line matches."""
    script = f"""for p in $(pgrep -f '{pattern}'); do
      echo $(awk '/RssAnon/ {{print $2}}' /proc/$p/status) $(awk '{{print $14 + $15}}' /proc/$p/stat); done"""
    rows = [row.split() for text in lab.everywhere(script, hosts).values() for row in text.splitlines()]
    rows = [row for row in rows if len(row) == 2]  # a subshell may have ended meanwhile
    return sum(int(kib) for kib, _ in rows) / 1024, sum(int(ticks) for _, ticks in rows) / os.sysconf("SC_CLK_TCK")


def install(lab: Lab, store: str) -> None:
    def change(document: Any) -> None:
        document["logging"].update(store=store, memory="1Gi")
        document["monitoring"]["enabled"] = False  # with it, two slow cores have no time left to measure

    lab.rewrite(change)
    lab.product("--lab", "mirror", "build")
    lab.ensure_platform()


def noop(lab: Lab) -> float:
    time.sleep(30)  # new pods, and collectors that catch up
    runs = [run([PROGRAM, "--lab", "up", "--yes"], cwd=lab.directory) for _ in range(9)]
    assert not any(one.rc for one in runs)
    return median(runs)


def collecting(lab: Lab, platform: PlatformLab, rate: int) -> str:
    name = f"rate-{rate}"
    node = talk(platform, name, 30 * rate, rate)
    (_, before), began = usage(lab, "^/vlagent", node), time.monotonic()
    time.sleep(20)
    memory, after = usage(lab, "^/vlagent", node)
    share = (after - before) / (time.monotonic() - began)
    arrive_once(platform, {name: 30 * rate})
    platform.kubectl(f"delete pod {name}")
    return f"- vlagent at {rate:,} lines a second: {share:.1%} of a core, {memory:.0f} MiB, none lost or doubled"


def batches(end: float) -> Iterator[str]:
    """Generated lines of 60 pods over an hour, as bulk requests; the same for the same `end`."""
    dice = random.Random(0)
    for first in range(0, LINES, BATCH):
        body = []
        for number in range(first, first + BATCH):
            job, peer = dice.randrange(60), f"10.244.{dice.randrange(6)}.{dice.randrange(250)}"
            if number % 50 == 0:
                text = f"WARN {peer}:9000 is unreachable, attempt {dice.randrange(9)}"
            elif job % 2:
                text = f"INFO step {number // 60} loss={dice.random():.5f} samples/s={dice.randrange(4000)}"
            else:
                text = (
                    f"{peer} POST /v1/models/m{job}:predict 200 {dice.randrange(900)}ms trace={dice.getrandbits(64):x}"
                )
            at = datetime.fromtimestamp(end - 3600 * (1 - number / LINES), UTC).isoformat()
            pod = {"namespace_name": f"team-{job % 5}", "pod_name": f"job-{job}", "labels": {"app": f"app-{job % 12}"}}
            line = json.dumps({"@timestamp": at, "message": text, "kubernetes": pod})
            body.append(f'{{"create":{{"_id":"{dice.getrandbits(128):x}"}}}}\n{line}\n')
        yield "".join(body)


def filled(lab: Lab, platform: PlatformLab, name: str, end: float) -> dict[str, str]:
    """Sends the lines to the installed store, and asks the questions."""
    is_elk, node = name == "opensearch", store_pod(platform, name)["spec"]["nodeName"]
    program = "bootstrap.OpenSearch" if is_elk else "^/victoria-logs"
    fields = "_msg_field=message&_time_field=@timestamp&_stream_fields=kubernetes.pod_name&ignore_fields=_id"

    def ask(user: str, path: str, body: str = "") -> str:
        status, text = http(platform, user, path, body)
        assert status == 200, text
        return text

    def disk() -> float:
        for path in (f"/{INDEX}/_refresh", f"/{INDEX}/_flush") if is_elk else ("/internal/force_flush",):
            ask("admin", path)
        time.sleep(10)
        return int(lab.root(node, f"du -sk /var/lib/mlops-infra/volumes/*_central-logs_{name}").split()[0]) / 1024

    empty, (_, before) = disk(), usage(lab, program, node)
    for body in batches(end):
        ask("writer", "/_bulk" if is_elk else f"/insert/elasticsearch/_bulk?{fields}", body)
    size, (memory, after) = disk() - empty, usage(lab, program, node)
    figures = {"memory, MiB": f"{memory:.0f}", "disk, MiB": f"{size:.0f}", "CPU, s": f"{after - before:.0f}"}
    for title, (logsql, dsl) in QUESTIONS.items():
        path = (
            f"/{INDEX}/_search?request_cache=false"
            if is_elk
            else f"/select/logsql/query?{urlencode({'query': logsql})}"
        )
        times = []
        for _ in range(5):
            began = time.monotonic()
            ask("reader", path, json.dumps(dsl) if is_elk else "")
            times.append(time.monotonic() - began)
        figures[f"{title}, ms"] = f"{sorted(times)[2] * 1000:.0f}"
    return figures


def main() -> int:
    with bench_lab() as lab:
        platform, end = PlatformLab(lab.config, os.environ["MLOPS_INFRA_LAB_INSTANCE"]), time.time()
        install(lab, "none")
        without = noop(lab)
        install(lab, "victorialogs")
        longer = noop(lab) - without
        memory, _ = usage(lab, "^/(victoria-logs|vlagent|vmauth)|logging.programs.sidecar|mlops-infra-journal")
        lines = [
            f"- memory of store, vmauth, sidecar, six vlagents and seven senders: {memory:.0f} MiB (bound {MOST_MIB})",
            f"- `up` without changes: logs add {longer:.2f} s to {without:.2f} s (bound {MOST_SECONDS})",
        ]
        ours = filled(lab, platform, "victoria-logs", end)
        lines += [collecting(lab, platform, rate) for rate in (1000, 10_000)]
        install(lab, "opensearch")
        theirs = filled(lab, platform, "opensearch", end)
    lines += ["", f"| {LINES:,} generated lines | VictoriaLogs | OpenSearch, 512 MiB of heap |", "|---|---|---|"]
    lines += [f"| {title} | {ours[title]} | {theirs[title]} |" for title in ours]
    publish(
        "logs",
        "Central logs",
        [*lines, "", "Seven hosts, no monitoring. Memory: no mapped files. Times: median of five, with starting curl."],
    )
    return int(memory > MOST_MIB or longer > MOST_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
