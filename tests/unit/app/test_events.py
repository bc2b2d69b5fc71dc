"""Events with the same cause are one line."""

from __future__ import annotations

from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.app.report.events import EVENTS, events_shape, fold, watch
from mlops_infra.core import Facts
from mlops_infra.errors import InfraError
from mlops_infra.terminal.console import Style
from mlops_infra.ui.stream import events_text

NOW = datetime(2026, 11, 23, 12, 10, tzinfo=UTC)


def event(name: str, minute: int, message: str = "Back-off restarting", **more: Any) -> dict[str, Any]:
    at = f"2026-11-23T12:{minute:02}:00Z"
    return {
        "type": "Warning",
        "reason": "BackOff",
        "message": message,
        "involvedObject": {"kind": "Pod", "namespace": "shop", "name": name},
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
        **more,
    }


def test_equal_events_of_several_pods_have_one_cause() -> None:
    one = "Back-off restarting failed container web in pod web-7d9f-aaaaa_shop(0f3c2a11-aaaa-4bbb-8ccc-123456789abc)"
    other = one.replace("aaaaa", "bbbbb").replace("0f3c2a11", "1b2c3d4e")
    (found,) = fold([event("web-7d9f-aaaaa", 1, one, count=3), event("web-7d9f-bbbbb", 5, other, count=4)])
    assert found.count == 7
    assert found.objects == ("pod shop/web-7d9f-bbbbb", "pod shop/web-7d9f-aaaaa")
    assert (found.first.minute, found.last.minute) == (1, 5)
    assert found.message == other


def test_different_reasons_kinds_and_messages_are_separate_newest_first() -> None:
    found = fold([event("a", 1), event("b", 3, "Failed to pull image"), event("c", 2, reason="Killing")])
    assert [f.last.minute for f in found] == [3, 2, 1]


def test_events_about_pods_of_one_owner_have_one_cause() -> None:
    made = [
        event("front", m, f"Created pod: front-{end}", reason="SuccessfulCreate")
        for m, end in ((1, "x7k2p"), (2, "9dlqs"))
    ]
    (found,) = fold(made)
    assert (found.count, found.message) == (2, "Created pod: front-9dlqs")


def test_warnings_only() -> None:
    assert [f.reason for f in fold([event("a", 1), event("b", 2, type="Normal", reason="Pulled")], warnings=True)] == [
        "BackOff"
    ]


def test_only_events_of_a_host() -> None:
    of_node = event("w1", 1, involvedObject={"kind": "Node", "name": "w1"}, reason="NodeNotReady")
    by_kubelet = event("a", 2, source={"component": "kubelet", "host": "w1"})
    found = fold([of_node, by_kubelet, event("b", 3)], about=["w1"])
    assert [f.reason for f in found] == ["BackOff", "NodeNotReady"]


def test_events_of_the_newer_api_have_time_and_count() -> None:
    newer = {
        "type": "Normal",
        "reason": "Scheduled",
        "message": None,
        "involvedObject": {"kind": "Pod", "namespace": "shop", "name": "web"},
        "eventTime": "2026-11-23T12:01:00.000000Z",
        "series": {"count": 9, "lastObservedTime": "2026-11-23T12:04:00.000000Z"},
        "lastTimestamp": None,
        "firstTimestamp": None,
    }
    (found,) = fold([newer])
    assert (found.first.minute, found.last.minute, found.count) == (1, 4, 9)


def test_an_event_without_time_is_the_oldest() -> None:
    found = fold([event("a", 1, firstTimestamp=None, lastTimestamp=None), event("b", 2, "another")])
    assert [f.message for f in found] == ["another", "Back-off restarting"]


def test_the_text_has_age_count_and_objects() -> None:
    shown = events_text(fold([event(f"p{n}", 9, count=2) for n in range(5)]), NOW, Style())
    assert "60s ago  BackOff ×10" in shown
    assert "and 2 more" in shown
    assert events_text([], NOW, Style()) == "No events."


def test_the_json_has_all_objects() -> None:
    shape = events_shape(fold([event(f"p{n}", 9) for n in range(5)]))
    assert len(shape["events"][0]["objects"]) == 5


class Asked:
    """A platform that gives one of these results per query; errors and KeyboardInterrupt are raised."""

    def __init__(self, *looks: Any) -> None:
        self.looks = list(looks)
        self.engines = 0

    def engine_over(self, hosts: Any) -> Any:
        self.engines += 1
        engine = SimpleNamespace(observation=None, close=lambda: None)

        def observe(more: Any) -> Any:
            look = self.looks.pop(0)
            if isinstance(look, BaseException):
                raise look
            found = Facts({EVENTS: look}) if look is not None else Facts()
            engine.observation = SimpleNamespace(api=found, problems=(), facts={"m1": Facts()})
            return engine.observation

        engine.observe = observe
        return engine

    cluster = SimpleNamespace(hosts=SimpleNamespace(masters=()))


def watched(*looks: Any) -> tuple[list[list[str]], list[str], Asked]:
    platform, said, seen = Asked(*looks, KeyboardInterrupt()), [], []
    with pytest.raises(KeyboardInterrupt):
        for fresh in watch(platform, 0, said.append):  # type: ignore[arg-type]
            seen.append([f.reason for f in fresh])
    return seen, said, platform


def test_a_watch_yields_new_events_once_oldest_first() -> None:
    first = (event("a", 2, reason="B"), event("b", 1, reason="A"))
    seen, said, platform = watched(first, first, (*first, event("c", 3, reason="C")), first)
    assert seen == [["A", "B"], ["C"]]
    assert (said, platform.engines) == ([], 1)


def test_a_watch_reports_a_failed_api_once_and_reconnects() -> None:
    seen, said, platform = watched((event("a", 1),), None, None, (event("a", 1), event("b", 2, reason="New")))
    assert seen == [["BackOff"], ["New"]]
    assert len(said) == 1 and "trying again" in said[0]
    assert platform.engines == 3


def test_a_watch_fails_if_its_first_query_fails() -> None:
    with pytest.raises(InfraError, match="No API server"):
        next(watch(Asked(None), 0, print))  # type: ignore[arg-type]


def test_a_watch_shows_the_time_and_not_the_age() -> None:
    assert "12:05:00  BackOff" in events_text(fold([event("a", 5)]), None, Style())
    assert "5m ago  BackOff" in events_text(fold([event("a", 5)]), NOW, Style())
