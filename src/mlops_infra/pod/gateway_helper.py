"""The container beside a replica's gateway. No request passes it.

It gives HAProxy the keys, counts its log, keeps the sample for the next release and the records for the watcher, and
tells the kubelet when the replica is ready, when its program has to be restarted, and when it may end.
"""

from __future__ import annotations

import math
import os
import re
import socket
import sys
import time
from collections import Counter
from contextlib import closing, suppress
from dataclasses import replace
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from threading import Thread

from mlops_infra.common.waiting import attempts
from mlops_infra.pod.common.background import repeat_in_background
from mlops_infra.pod.common.metrics import UnavailableError, as_text
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.web import RequestError, request
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import LONGEST_WAIT
from mlops_infra.pod.contract.names import KEY_MAP, LAST_USE, LOADED, LOG_SOCKET, METRICS_PORT
from mlops_infra.pod.contract.order import Gateway
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.serving import first_request, record_buffer, sample
from mlops_infra.pod.serving.admin_socket import ask_haproxy
from mlops_infra.pod.serving.archives import hold_unpacked
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.health import Health
from mlops_infra.pod.serving.helper_server import GuardedPage, HelperServer
from mlops_infra.pod.serving.progress import EngineProgress, ModelProgress
from mlops_infra.pod.serving.replay_pages import ReplayPages
from mlops_infra.pod.serving.request_log import SILENCES, RequestLog

_LEAVING = 8
"""The seconds until all ingress controllers have dropped a replica that ends."""
_LONGEST_STREAM = 240
_LONGEST_WAIT_FOR_WATCHER = 30
_HANGING = LONGEST_WAIT // 2
_PATIENCE_WITH_MODELS = 30
_PATIENCE_WITH_ENGINES = 60
"""On CPUs, one step through a long prompt can take so many seconds."""
_OF_ENGINES = {
    "prompt_tokens_total": ("vllm:prompt_tokens_total", "llamacpp:prompt_tokens_total"),
    "generated_tokens_total": ("vllm:generation_tokens_total", "llamacpp:tokens_predicted_total"),
    "waiting_requests": ("vllm:num_requests_waiting", "llamacpp:requests_deferred"),
    "running_requests": ("vllm:num_requests_running", "llamacpp:requests_processing"),
}


def engine_samples(page: str) -> dict[str, float]:
    """Returns the metrics of a language model's engine, by names that are the same for all engines."""
    found = {}
    for name, originals in _OF_ENGINES.items():
        if values := re.findall(rf"(?m)^(?:{'|'.join(originals)})(?:{{.*}})? (\S+)$", page):
            found[name] = sum(map(float, values))
    return found


class Helper:
    def __init__(self, gateway: Gateway) -> None:
        self._gateway, self._log = gateway, RequestLog()
        self._map = f"{gateway.files}/{KEY_MAP}"
        self._log.expect([""])
        self._first_request = first_request.FirstRequest(gateway.port, gateway.model_name, gateway.model_path)
        patience = _PATIENCE_WITH_MODELS if gateway.is_model_server else _PATIENCE_WITH_ENGINES
        self._health = Health(gateway.hang_timeout, patience, self._count_losses)
        self._was_dead = False
        self.replay = ReplayPages(gateway, lambda: self._ask_for_bytes(sample.COMMAND))
        self.records = record_buffer.RecordBuffer(lambda: self._ask_for_bytes(record_buffer.COMMAND), say)
        self._progress: ModelProgress | EngineProgress | None = None
        if gateway.is_model_server:
            self._progress = ModelProgress(gateway.port)
        elif gateway.has_engine_metrics:
            self._progress = EngineProgress(gateway.port, self._health, self._has_requests)

    def page_at(self, path: str) -> str:
        """Raises UnavailableError."""
        pages = {
            "/metrics": self._metrics,
            "/counts": lambda: self._counts().to_json(),
            "/keys": lambda: f"{self._loaded_keys()}\n",
            "/idle": lambda: f"{self._idle_seconds()}\n",
            "/started": self._startup,
            "/ready": self._readiness,
            "/alive": self._liveness,
            "/drained": self._wait_until_drained,
            first_request.PAGE: self._first_request.outcome,
        }
        if path not in pages:
            raise UnavailableError(f"The pages are {', '.join(pages)}.")
        try:
            return pages[path]()
        except (OSError, HTTPException) as error:
            raise UnavailableError(str(error)) from None

    def count_forever(self) -> None:
        path = Path(self._gateway.sockets, LOG_SOCKET)
        path.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(path))
            listener.listen()
            while True:
                # HAProxy opens one for each of its threads.
                Thread(target=self._count, args=(listener.accept()[0],), daemon=True).start()

    def _count(self, connection: socket.socket) -> None:
        rest = b""
        with connection, suppress(OSError):
            while received := connection.recv(2**20):
                *lines, rest = (rest + received).split(b"\n")
                for notice in self._log.add_lines(lines):
                    say(notice)
                # Waking up for each line would take CPU time from the program.
                time.sleep(0.05)

    def load_keys(self) -> None:
        """Gives HAProxy the keys in the Secret, unless it has them. Raises OSError."""
        present = self._keys()
        if self._loaded_keys() == keys.fingerprint(present):
            return
        entries = keys.by_digest(present)
        self._log.expect(entries.values())
        # Requests see the old map or the new one, and never a part.
        version = self._ask(f"prepare map {self._map}").rpartition(":")[2].strip()
        for digest, entry in (entries | {LOADED: keys.fingerprint(present)}).items():
            self._change(f"add map @{version} {self._map} {digest} {entry}")
        self._change(f"commit map @{version} {self._map}")

    def _keys(self) -> dict[str, bytes]:
        # The kubelet replaces this link when the Secret changes.
        folder = Path(self._gateway.keys, "..data").resolve(strict=True)
        return {path.name: path.read_bytes() for path in folder.iterdir()}

    def _loaded_keys(self) -> str:
        found = re.search(r'value="(\w+)"', self._ask(f"get map {self._map} {LOADED}"))
        return found[1] if found else ""

    def _ask(self, command: str) -> str:
        return self._ask_for_bytes(command).decode()

    def _ask_for_bytes(self, command: str) -> bytes:
        return ask_haproxy(self._gateway.sockets, command)

    def _change(self, command: str) -> None:
        if complaint := self._ask(command).strip():
            raise OSError(f"HAProxy refuses the keys: {complaint}")

    def _under_way(self, table: str) -> Counter[int]:
        """Returns the requests in one of HAProxy's tables, by the second in which they began."""
        rows = re.findall(r"key=(\d+) .*conn_cur=(\d+)", self._ask(f"show table {table} data.conn_cur gt 0"))
        return Counter({int(second): int(count) for second, count in rows})

    def _counts(self) -> Counts:
        started, answered, upgraded = map(self._under_way, ("started", "answered", "upgraded"))
        now, waiting = int(time.time()), Counter[int]()
        for second, count in (started - answered).items():
            waiting[max(now - second, 0)] += count
        silences = Counter(map(int, self._ask(SILENCES).split()))
        return replace(
            self._log.counts(), waiting=waiting, open_answers=(answered - upgraded).total(), silences=silences
        )

    def _idle_seconds(self) -> float:
        """Returns the time since the last request that was no probe began, or 0 while one is open."""
        open_since = self._under_way("started")
        found = re.search(r"value=<(\d+)>", self._ask(f"get var {LAST_USE}"))
        if not found:
            return math.inf
        used = int(found[1]) + 1
        # What has begun later is a probe.
        if any(second <= used for second in open_since):
            return 0
        return max(time.time() - used, 0.001)

    def _metrics(self) -> str:
        labels = f'endpoint="{self._gateway.endpoint}",version="{self._gateway.version}"'
        samples = self._log.samples(labels)
        with suppress(OSError):
            samples[f"hanging_requests{{{labels}}}"] = self._counts().waiting_for(_HANGING)
        if self._gateway.has_engine_metrics:
            with suppress(RequestError):
                page = request("GET", f"http://localhost:{self._gateway.port}/metrics", timeout=2).decode()
                samples |= {f"{name}{{{labels}}}": value for name, value in engine_samples(page).items()}
        return as_text(samples, "mlops_endpoint_")

    def watch_progress(self) -> None:
        if self._progress is None or self._progress.is_made():
            self._health.note_progress()

    def _count_losses(self) -> int:
        counts = self._log.counts()
        return counts.failed + counts.left_streams

    def _has_requests(self) -> bool:
        try:
            return bool(self._under_way("started"))
        except OSError:
            return True  # Then the engine itself is asked.

    def _check_program(self) -> str:
        """Returns what is wrong with its port or its --health, or nothing."""
        try:
            with closing(HTTPConnection("localhost", self._gateway.port, timeout=4)) as program:
                program.connect()
                if health := self._gateway.health:
                    program.request("GET", health)
                    if (status := program.getresponse().status) >= 400:
                        return f"{health} answers with {status}."
        except (OSError, HTTPException) as error:
            return f"Port {self._gateway.port} does not answer: {error}"
        return ""

    def _startup(self) -> str:
        """The kubelet asks this after each start of the program's container, until it passes."""
        self._health.note_start()
        if failure := self._check_program():
            raise UnavailableError(failure)
        return "started\n"

    def _readiness(self) -> str:
        self._health.note_check(self._check_program())
        if reason := self._health.why_unready():
            raise UnavailableError(reason)
        if not self._loaded_keys() and self._gateway.keys:
            raise UnavailableError("The gateway has no keys yet.")
        return "ready\n"

    def _liveness(self) -> str:
        reason = self._health.why_dead()
        if reason and not self._was_dead:
            # The kubelet's event has only the status. It asks several times before a restart.
            say(reason)
        self._was_dead = bool(reason)
        if reason:
            raise UnavailableError(reason)
        return "alive\n"

    def _wait_until_drained(self) -> str:
        """The kubelet asks this before it ends a container. An open page must not keep a replica for long."""
        time.sleep(_LEAVING)
        for seconds in attempts(LONGEST_WAIT, 0.2):
            if not self._under_way("started") - self._under_way(
                "upgraded" if seconds < _LONGEST_STREAM else "answered"
            ):
                break
        if self._gateway.record_share:
            for _ in attempts(_LONGEST_WAIT_FOR_WATCHER, 0.5):
                if self.records.hand_over_all():
                    break
        return "drained\n"


def main(gateway: Gateway, port: int = METRICS_PORT) -> None:
    hold_unpacked()
    if gateway.has_data:
        cache.hold_view(os.environ["POD"])
    helper, last_problem = Helper(gateway), ""
    repeat_in_background(helper.watch_progress, say, seconds=2, seconds_after_failure=2)
    repeat_in_background(helper.replay.collect, say, seconds=1, seconds_after_failure=10)
    guarded = dict(helper.replay.by_path)
    if gateway.record_share:
        repeat_in_background(helper.records.collect, say, seconds=0.5, seconds_after_failure=10)
        guarded[record_buffer.PAGE] = GuardedPage(gateway.watcher_permit, helper.records.exchange)
    HelperServer(port, helper.page_at, guarded).serve_in_background()
    if not gateway.keys:
        helper.count_forever()
    Thread(target=helper.count_forever, daemon=True).start()
    while True:
        try:
            helper.load_keys()
        except OSError as error:
            if str(error) != last_problem:
                say(f"the keys are not loaded yet: {error}")
            last_problem = str(error)
        time.sleep(0.5)


if __name__ == "__main__":
    main(Gateway.from_json(sys.argv[1]))
