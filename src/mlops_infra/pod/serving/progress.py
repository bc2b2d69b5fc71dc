"""Asks the model server or a language model's engine whether it gets on with its requests."""

from __future__ import annotations

import re
from collections.abc import Callable

from mlops_infra.pod.common.web import RequestError, request
from mlops_infra.pod.serving.first_request import COMPLETIONS, EMBEDDINGS, EXAMPLES, RERANK
from mlops_infra.pod.serving.health import Health

_LONG_STEP = 60
"""The seconds to wait for a page. llama.cpp, and a model that holds Python's lock, answer only between two steps."""
_TRIAL_AFTER = 10
_TRIALS = {COMPLETIONS: {"prompt": "a", "max_tokens": 1}, EMBEDDINGS: {"input": "a"}, RERANK: EXAMPLES[RERANK]}
"""A chat is not among them: on a busy CPU its template alone takes many seconds."""
_COUNTERS = re.compile(
    # llama.cpp counts tokens only at the end of an answer, but its steps at once.
    r"(?m)^(?:vllm:prompt_tokens_total|vllm:generation_tokens_total|llamacpp:n_decode_total)\b.*$"
)


class ModelProgress:
    def __init__(self, port: int) -> None:
        self._url = f"http://127.0.0.1:{port}"
        self._last_page = b""

    def is_made(self) -> bool:
        """Whether a worker is free, or a prediction has ended since the last call."""
        try:
            page = request("GET", f"{self._url}/progress", timeout=_LONG_STEP)
        except RequestError:
            return False
        has_changed = page != self._last_page
        self._last_page = page
        return has_changed or page == b"null"


class EngineProgress:
    """An engine's /health passes also when it is frozen, and its own count of running requests freezes with it."""

    def __init__(self, port: int, health: Health, has_requests: Callable[[], bool]) -> None:
        self._url = f"http://127.0.0.1:{port}"
        self._health = health
        self._has_requests = has_requests
        self._last_counters: list[str] = []

    def is_made(self) -> bool:
        """Whether the engine has nothing to do, or has computed something since the last call."""
        if not (self._health.has_lost_callers() or self._has_requests()):
            return True
        try:
            counters = _COUNTERS.findall(request("GET", f"{self._url}/metrics", timeout=_LONG_STEP).decode())
        except RequestError as error:
            return bool(error.status)
        # An engine whose counters are switched off cannot be judged.
        if not counters or counters != self._last_counters:
            self._last_counters = counters
            return True
        # The gateway's requests may never have reached it, as when a caller leaves during the upload.
        return self._health.stalled_seconds() > _TRIAL_AFTER and self._answers_trial()

    def _answers_trial(self) -> bool:
        """Sends the smallest request of each kind, until one fits the model. Only silence counts against it."""
        for path, body in _TRIALS.items():
            try:
                request("POST", self._url + path, body, timeout=_LONG_STEP)
            except RequestError as error:
                if not error.status:
                    return False
            else:
                break
        return True
