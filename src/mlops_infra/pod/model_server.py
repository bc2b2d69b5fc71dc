"""Serves the MLflow model in the working folder, as an ASGI application on uvicorn."""

from __future__ import annotations

import asyncio
import gc
import json
import multiprocessing
import os
import re
import resource
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import NoReturn

import uvicorn

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.text import say
from mlops_infra.pod.contract.names import REPLAY_HEADER
from mlops_infra.pod.contract.order import ServedModel
from mlops_infra.pod.inference import model_predictor
from mlops_infra.pod.inference.model_calls import Answer, Request, StartError
from mlops_infra.pod.inference.model_memory import PER_BYTE, MemoryLimits, memory_for
from mlops_infra.pod.inference.model_predictor import Loaded
from mlops_infra.pod.inference.model_queue import Queue

_Receive = Callable[[], Awaitable[Json]]
_Send = Callable[[Json], Awaitable[None]]
_OVERLOADED = Answer.error(503, "The model has more requests than it can answer. Try again.")
_WITH_THREADS = ("torch", "tensorflow", "jax", "onnxruntime")
"""The libraries that spread one prediction over the CPUs themselves."""


class Application:
    def __init__(self, served: ServedModel, loaded: Loaded, queue: Queue, limits: MemoryLimits) -> None:
        self._limits = limits
        self._queue, self._held = queue, 0
        models = (f"/v2/models/{served.name}", f"/v2/models/{served.name}/versions/{served.version}")
        self._is_v2 = {"/invocations": False, **{f"{model}/infer": True for model in models}}
        probes = ("/ping", "/health", "/v2/health/live", "/v2/health/ready", *(f"{model}/ready" for model in models))
        pages = dict.fromkeys(probes, json.dumps({"name": served.name, "live": True, "ready": True}))
        pages |= dict.fromkeys(models, json.dumps(loaded.description))
        pages["/v2"] = json.dumps({"name": "mlops", "version": loaded.mlflow_version, "extensions": []})
        pages["/version"] = loaded.mlflow_version
        self._pages = {path: Answer(200, text.encode()) for path, text in pages.items()}
        self._not_found = Answer.error(404, f"POST to /invocations or {models[0]}/infer.")

    async def __call__(self, scope: Json, receive: _Receive, send: _Send) -> None:
        path = scope["path"].rstrip("/")
        if scope["method"] == "POST" and path in self._is_v2:
            answer = await self._predict(receive, dict(scope["headers"]), is_v2=self._is_v2[path])
        elif scope["method"] == "GET" and path == "/progress":
            # The gateway's helper learns from this whether all workers hang.
            answer = Answer(200, json.dumps(self._queue.progress).encode())
        elif scope["method"] in ("GET", "HEAD"):
            answer = self._pages.get(path, self._not_found)
        else:
            answer = self._not_found
        headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(answer.body))]
        if answer is _OVERLOADED:
            headers.append((b"retry-after", b"1"))
        await send({"type": "http.response.start", "status": answer.status, "headers": headers})
        await send({"type": "http.response.body", "body": answer.body})

    async def _predict(self, receive: _Receive, headers: dict[bytes, bytes], *, is_v2: bool) -> Answer:
        parts, size, has_more = [], 0, True
        try:
            while has_more:
                message = await receive()
                if message["type"] == "http.disconnect":
                    return Answer.error(400, "The request is incomplete.")
                parts.append(part := message.get("body", b""))
                size, self._held, has_more = size + len(part), self._held + len(part), message.get("more_body", False)
                if size * PER_BYTE > self._limits.request:
                    break
                if self._held > self._limits.bodies or self._queue.is_full:
                    return _OVERLOADED
            content_type = headers.get(b"content-type", b"").decode("latin-1")
            request = Request(b"".join(parts), content_type, is_v2, REPLAY_HEADER.encode() in headers)
            parts.clear()
            if (needed := memory_for(request, self._limits.request)) > self._limits.request:
                # An ingress controller that is cut off while it sends would answer 502.
                while has_more:
                    has_more = (await receive()).get("more_body", False)
                return self._limits.refusal(needed)
            waiter = self._queue.add(request)
            await asyncio.sleep(0)  # A short prediction ends within this turn of the event loop.
            if not waiter.done():
                # The next message comes when the caller has left, or else after the answer.
                leaving = asyncio.ensure_future(receive())
                leaving.add_done_callback(lambda _: self._queue.drop(waiter))
            return await waiter
        finally:
            self._held -= size


def start_workers(served: ServedModel) -> tuple[list[Executor], Loaded]:
    """Returns a worker for each CPU, as far as the memory allows. Raises StartError."""
    if served.cpus < 2 or served.gpus or any(map(find_spec, _WITH_THREADS)):
        # Some models can be loaded only in the main thread.
        return [ThreadPoolExecutor(1)], model_predictor.load(served)
    for name in ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"):
        os.environ.setdefault(name, "1")
    # A fork of a process whose libraries have started threads may hang.
    workers: list[Executor] = [ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))]
    loaded = workers[0].submit(model_predictor.load, served).result()
    room = served.memory or _available_memory() // 2
    count = max(min(int(served.cpus), int(room * 0.8) // loaded.peak_memory - 1), 1)
    if count < int(served.cpus):
        say(f"only {count} of the CPUs get a worker, because each needs {loaded.peak_memory // 2**20} MiB (--memory)")
    workers += (ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) for _ in range(count - 1))
    for loading in [worker.submit(model_predictor.load, served) for worker in workers[1:]]:
        loading.result()
    return workers, loaded


def _available_memory() -> int:
    return int(re.findall(r"MemAvailable: +(\d+)", Path("/proc/meminfo").read_text("ascii"))[0]) * 1024


def _give_up(error: BaseException) -> NoReturn:
    """Ends the server, with the cause where the kubelet reads it."""
    cause = str(error) or type(error).__name__
    say(cause)
    with suppress(OSError), Path("/dev/termination-log").open("r+", encoding="utf-8") as file:
        file.write(cause[:2000])
    os._exit(1)


def main(served: ServedModel) -> None:
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most_files, 2**16), most_files))
    try:
        workers, loaded = start_workers(served)
    except StartError as error:
        _give_up(error)
    if served.batch == 1 and (hint := workers[0].submit(model_predictor.batch_hint).result()):
        say(hint)
    say(f"version {served.version} of the model is loaded, in {len(workers)} worker(s)")
    queue = Queue(workers, model_predictor.answer_all, _give_up, batch=served.batch, seconds=loaded.seconds)
    application = Application(
        served, loaded, queue, MemoryLimits.of_replica(served.memory, loaded.kept_memory, len(workers))
    )
    # Otherwise each full collection walks through all objects of the libraries, while requests wait.
    gc.freeze()
    # The ingress controller logs the requests. After SIGTERM uvicorn answers those that it has.
    uvicorn.run(
        application, host="127.0.0.1", port=served.port, workers=1, timeout_keep_alive=3600,
        log_level="warning", access_log=False, lifespan="off", ws="none", proxy_headers=False, server_header=False,
    )  # fmt: skip
    # An ordinary exit would wait for a worker that hangs.
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    main(ServedModel.from_json(sys.argv[1]))
