"""The timeline of a run: spans from the journal, as text and as a page."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from mlops_infra.app.site.runs import PastRun, read_run
from mlops_infra.app.site.timeline import Span, spans_of
from mlops_infra.common.durations import duration_text
from mlops_infra.terminal.console import Style
from mlops_infra.ui.timeline import longest_text, timeline_page, timeline_text


def sent(at: float, host: str, batch: str, title: str) -> dict[str, Any]:
    return {
        "at": at,
        "what": "batch_sent",
        "host": host,
        "batch": batch,
        "title": title,
        "resources": [["file:/a", "0"]],
    }


def done(at: float, host: str, batch: str, *, ok: bool = True) -> dict[str, Any]:
    return {"at": at, "what": "batch_done", "host": host, "batch": batch, "ok": ok}


RECORDS = (
    {"at": 100.0, "what": "run_started"},
    sent(101.0, "m1", "1", "hosts, runtime"),
    sent(101.0, "w1", "2", "hosts"),
    done(111.0, "w1", "2", ok=False),
    done(121.0, "m1", "1"),
    sent(121.0, "m1", "3", "kubeadm init <of m1>"),
    sent(140.0, "m1", "4", ""),
    done(140.1, "m1", "4"),
    {"at": 180.0, "what": "run_ended", "exit_code": 1},
)


def test_spans_come_from_the_journal(tmp_path: Path) -> None:
    home = tmp_path / "20261218T101500Z-1"
    home.mkdir()
    lines = [json.dumps(record) for record in RECORDS]
    (home / "journal.jsonl").write_text("\n".join([*lines, '{"at": 181, "wh']))
    assert spans_of(read_run(tmp_path, "last")) == (
        Span("m1", "hosts, runtime", 1.0, 21.0),
        Span("w1", "hosts", 1.0, 11.0, "failed"),
        Span("m1", "kubeadm init <of m1>", 21.0, 80.0, "open"),
        Span("m1", "file:/a", 40.0, 40.0 + (140.1 - 140.0), "ok"),
    )


def test_the_text_has_a_bar_per_span_on_one_axis() -> None:
    spans = spans_of(PastRun("r", Path("r"), RECORDS))
    heading, first, second, third, rest = timeline_text(spans, Style()).split("\n")
    assert heading.split() == ["HOST", "WORK", "START", "TIME", "0", "1", "min", "20", "s"]
    assert first.endswith("1.0 s  20 s  ██████████")
    assert second == "w1    hosts (failed)               1.0 s  10 s  █████"
    # It runs from a quarter of the time to the end.
    bar = third.partition("59 s  ")[2]
    assert (len(bar) - len(bar.lstrip()), len(bar)) == (10, 40)
    assert rest == "not shown: 1 shorter"
    assert timeline_text((), Style()) == "The run changed nothing."


def test_the_longest_spans_are_named() -> None:
    spans = spans_of(PastRun("r", Path("r"), RECORDS))
    assert longest_text(spans, 2) == "kubeadm init <of m1> 59 s, hosts, runtime on m1 20 s"
    assert [duration_text(s) for s in (0.44, 9.96, 59.6, 185)] == ["0.4 s", "10.0 s", "1 min 00 s", "3 min 05 s"]


def test_the_page_stands_alone_and_escapes_titles() -> None:
    run = PastRun("20261218T101500Z-1", Path("r"), RECORDS)
    page = timeline_page(run, spans_of(run))
    assert "kubeadm init &lt;of m1&gt;" in page
    assert 'class="open" style="left:26.25%;width:73.75%"' in page
    assert "<h2>w1</h2>" in page and "src=" not in page and "href=" not in page
