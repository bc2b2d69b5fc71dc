"""When a follower reads its run again, and which Jobs `ps` reads."""

import asyncio
from types import SimpleNamespace

import pytest

from mlops_infra.client.runs import changes
from mlops_infra.client.runs.runs import runs_under_way


@pytest.fixture
def watched(monkeypatch):
    """The changes of a run, a clock that stands still, and each watch with what reports to it and what ends it."""
    loop = asyncio.new_event_loop()
    watched = SimpleNamespace(now=100.0, report={}, end={})

    async def watch(kind, labels, on_change):
        watched.report[kind] = on_change
        watched.end[kind] = loop.create_future()
        on_change()
        await watched.end[kind]

    monkeypatch.setattr(changes, "time", SimpleNamespace(monotonic=lambda: watched.now))
    watched.settle = lambda: loop.run_until_complete(asyncio.sleep(0))
    watched.changes = changes.Changes(SimpleNamespace(start=loop.create_task, watch=watch), "a1")
    watched.settle()
    assert watched.changes.take()
    yield watched
    watched.changes.close()
    watched.settle()
    loop.close()


def test_a_run_is_read_once_for_a_change(watched):
    assert not watched.changes.take()
    watched.report["pods"]()
    assert [watched.changes.take(), watched.changes.take()] == [True, False]


def test_a_silent_watch_is_not_trusted_for_long(watched):
    watched.now += 3
    assert watched.changes.take()


def test_without_a_watch_the_run_is_read_each_time(watched):
    watched.end["jobs"].set_exception(ConnectionError())
    watched.settle()
    assert [watched.changes.take(), watched.changes.take()] == [True, True]


def test_ps_fetches_only_the_jobs_that_have_not_ended(platform, client, monkeypatch):
    ended, waiting = client.run(["true"]), client.run(["true"])
    session = platform.session()
    rows = [{"Name": ended.job, "Status": "Complete"}, {"Name": waiting.job, "Status": "Suspended"}]
    monkeypatch.setattr(session, "rows", lambda *_: rows)
    assert [run.id for run in runs_under_way(session)] == [waiting.id]
