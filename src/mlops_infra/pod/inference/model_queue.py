"""The requests that wait for a worker of the model server."""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future, TimeoutError  # Python 3.10 has one of its own.
from contextlib import suppress
from functools import partial
from statistics import median_high

from mlops_infra.pod.inference.model_calls import Answer, Request

_LONGEST_WAIT = 10
"""The seconds of work in the queue from which a request is refused."""
_ALWAYS_WAITING, _MOST_WAITING = 4, 1000
"""The requests that may wait for each worker however slow the model is, and those in all however fast it is."""
_RECENT_PREDICTIONS = 9
"""Their median estimates the work in the queue, so that one pause of a busy node refuses nobody."""
_LONGEST_PAUSE = 2
"""The seconds from which a prediction under way counts as slow, and not as paused."""
_LARGEST_BATCH = 8 * 2**20
"""The bytes of requests from which no further one is joined."""
_TURNS_TO_READ = 4
"""The turns of the event loop in which a request gets from its socket into the queue."""
_SHORT_WAIT = 0.02
"""The seconds for which the event loop itself may wait for a prediction, and so the most that it delays a probe."""
_Waiter = asyncio.Future[Answer]


class Queue:
    """A free worker takes those that are waiting, up to `batch`, and never waits for more.

    `answer_all` runs in a worker. If it raises an error, the worker is lost, and `give_up` gets that error.
    """

    def __init__(
        self,
        workers: Sequence[Executor],
        answer_all: Callable[[list[Request]], list[Answer]],
        give_up: Callable[[BaseException], None],
        *,
        batch: int,
        seconds: float,
    ) -> None:
        self._answer_all, self._give_up, self._batch = answer_all, give_up, batch
        self._free, self._size = list(workers), len(workers)
        self._busy: dict[Executor, tuple[float, int]] = {}
        """When each worker has begun, and with how many requests."""
        self._turns_left, self._has_many_callers = 0, False
        self._waiting: dict[_Waiter, Request] = {}
        self._seconds = seconds / batch
        """The recent time of a worker for one request."""
        self._recent = deque[float](maxlen=_RECENT_PREDICTIONS)
        self._finished = 0

    @property
    def progress(self) -> int | None:
        """The number of predictions that have ended, or None while a worker is free."""
        return None if self._free else self._finished

    @property
    def is_full(self) -> bool:
        waiting = len(self._waiting)
        if waiting < max(_ALWAYS_WAITING, self._batch) * self._size:
            return False
        # The predictions under way may take far longer than the earlier ones.
        now = time.monotonic()
        so_far = min((now - began for began, _ in self._busy.values()), default=0)
        seconds = self._seconds
        if so_far > _LONGEST_PAUSE:
            seconds = max(seconds, so_far / self._batch)
        return waiting >= _MOST_WAITING or waiting * seconds > _LONGEST_WAIT * self._size

    def add(self, request: Request) -> _Waiter:
        waiter: _Waiter = asyncio.get_running_loop().create_future()
        self._waiting[waiter] = request
        if self._free:
            self._dispatch_when_read()
        return waiter

    def drop(self, waiter: _Waiter) -> None:
        """Spares the model a request whose caller has left. If it has begun, the server's end does not wait for it."""
        self._waiting.pop(waiter, None)
        if not waiter.done():
            waiter.set_result(Answer.error(499, "The caller has left."))

    def _dispatch_when_read(self) -> None:
        """Lets the event loop first send its answers, and read the requests that have arrived. It does not sleep."""
        if not self._turns_left:
            asyncio.get_running_loop().call_soon(self._turn)
        self._turns_left = _TURNS_TO_READ

    def _turn(self) -> None:
        self._turns_left -= 1
        if self._turns_left and 0 < len(self._waiting) < self._batch:
            if self._has_many_callers:
                os.sched_yield()  # The gateway may hold more requests, and have no CPU of its own.
            asyncio.get_running_loop().call_soon(self._turn)
        else:
            self._turns_left = 0
            self._dispatch()

    def _dispatch(self) -> None:
        while self._free and self._waiting:
            worker, taken = self._free.pop(), self._take()
            self._busy[worker] = time.monotonic(), len(taken)
            work = worker.submit(self._answer_all, list(taken.values()))
            finish = partial(self._finish, worker, list(taken))
            if self._size == 1 and not self._has_many_callers and self._seconds < _SHORT_WAIT / 2:
                # Waking the event loop from the worker's thread would cost several more changes of thread.
                with suppress(TimeoutError):
                    work.exception(_SHORT_WAIT)
            if work.done():
                finish(work)
            else:
                work.add_done_callback(partial(asyncio.get_running_loop().call_soon_threadsafe, finish))

    def _take(self) -> dict[_Waiter, Request]:
        taken, size = dict[_Waiter, Request](), 0
        for waiter, request in self._waiting.items():
            size += len(request.body)
            if taken and (len(taken) == self._batch or size > _LARGEST_BATCH):
                break
            taken[waiter] = request
        for waiter in taken:
            del self._waiting[waiter]
        return taken

    def _finish(self, worker: Executor, waiters: list[_Waiter], work: Future[list[Answer]]) -> None:
        if error := work.exception():
            self._give_up(error)
            return
        began, count = self._busy.pop(worker)
        self._recent.append((time.monotonic() - began) / count)
        self._seconds = median_high(self._recent)
        for waiter, answer in zip(waiters, work.result(), strict=True):
            if not waiter.done():
                waiter.set_result(answer)
        self._finished += 1
        self._free.append(worker)
        self._has_many_callers = count + len(self._waiting) > 1
        if self._waiting:
            self._dispatch_when_read()
