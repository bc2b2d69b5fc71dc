"""When the model server's queue refuses a request, on a clock that the test moves."""

import asyncio
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from mlops_infra.pod.inference import model_queue
from mlops_infra.pod.inference.model_calls import Answer, Request


@pytest.mark.parametrize(
    ("earlier", "so_far", "is_full"),
    [
        ([0.02] * 9, 1.5, False),
        ([0.02] * 8 + [1.5], 0, False),
        ([0.02] * 9, 3, True),
        ([0.02] * 4 + [0.5] * 5, 0, True),
    ],
)
def test_a_slow_model_refuses_64_callers_and_one_pause_does_not(monkeypatch, earlier, so_far, is_full):
    clock = SimpleNamespace(now=0)
    monkeypatch.setattr(model_queue, "time", SimpleNamespace(monotonic=lambda: clock.now))

    async def ask():
        begun = asyncio.Queue()

        def submit(*_):
            begun.put_nowait(work := Future())
            return work

        queue = model_queue.Queue([Worker(submit)], None, None, batch=1, seconds=0.02)
        for _ in range(65 + len(earlier)):
            queue.add(Request(b"{}"))
        for seconds in earlier:
            work = await begun.get()
            clock.now += seconds
            work.set_result([Answer(200, b"")])
        await begun.get()
        clock.now += so_far
        return queue.is_full

    assert asyncio.run(ask()) == is_full


class Worker:
    """A stand-in for a worker, whose predictions end when the test says so."""

    def __init__(self, submit):
        self.submit = submit
