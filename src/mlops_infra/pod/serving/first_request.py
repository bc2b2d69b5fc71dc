"""The request that a new engine has to answer before it takes over. Its /health says only that a model is loaded.

The engine listens only inside its pod. So the replica's helper sends the request, and the release asks for the outcome.
"""

from __future__ import annotations

import io
import wave
from collections.abc import Callable, Iterable
from threading import Lock, Thread

from urllib3 import encode_multipart_formdata

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.metrics import UnavailableError
from mlops_infra.pod.common.web import RequestError, address, request
from mlops_infra.pod.contract.endpoints import LONGEST_WAIT
from mlops_infra.pod.contract.jobs import conditions
from mlops_infra.pod.contract.names import METRICS_PORT

PAGE = "/first-request"
CHAT = "/v1/chat/completions"
COMPLETIONS = "/v1/completions"
EMBEDDINGS = "/v1/embeddings"
RERANK = "/v1/rerank"
TRANSCRIPTIONS = "/v1/audio/transcriptions"
EXAMPLES: dict[str, Json] = {
    CHAT: {"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 50},
    COMPLETIONS: {"prompt": "Once upon a time", "max_tokens": 50},
    EMBEDDINGS: {"input": "Hello"},
    RERANK: {"query": "Where is Paris?", "documents": ["Cats purr.", "Paris is in France."]},
}


class FirstRequest:
    """The helper's side. `path` is the one that the model is made for, if that is known."""

    def __init__(self, port: int, model: str, path: str) -> None:
        self._url = f"http://127.0.0.1:{port}"
        self._model = model
        self._paths = [path] if path else list(EXAMPLES)
        self._once = Lock()
        self._outcome: str | None = None

    def outcome(self) -> str:
        """Returns why the request has failed, or nothing. Raises UnavailableError while it is under way."""
        if not self._model:
            return ""
        if self._once.acquire(blocking=False):
            Thread(target=self._try_paths, daemon=True).start()
        if self._outcome is None:
            raise UnavailableError("The engine has not answered yet.")
        return self._outcome

    def _try_paths(self) -> None:
        problems = []
        for path in self._paths:
            try:
                self._send(path)
            except RequestError as error:
                problems.append(f"{path}: {error.message}")
            else:
                self._outcome = ""
                return
        self._outcome = "; ".join(problems)

    def _send(self, path: str) -> None:
        if path == TRANSCRIPTIONS:
            self._send_silence()
            return
        body = {"model": self._model, **EXAMPLES[path]}
        if "max_tokens" in body:
            body["max_tokens"] = 4
        request("POST", self._url + path, body, timeout=LONGEST_WAIT)

    def _send_silence(self) -> None:
        sound = io.BytesIO()
        with wave.open(sound, "wb") as file:
            file.setparams((1, 2, 16000, 0, "NONE", ""))
            file.writeframes(bytes(32000))
        form, kind = encode_multipart_formdata({"model": self._model, "file": ("silence.wav", sound.getvalue())})
        request("POST", self._url + TRANSCRIPTIONS, form, {"Content-Type": kind}, LONGEST_WAIT)


def why_unanswered(pods: Callable[[], list[Json]], ticks: Iterable[float]) -> str:
    """Returns why a ready replica has failed its first request, or nothing. `ticks` yields the seconds so far."""
    obstacle = "no replica is ready"
    asked = ""
    for seconds in ticks:
        for pod in pods():
            # An engine that the request has crashed is not ready any more.
            if "Ready" not in conditions(pod) and pod["metadata"]["name"] != asked:
                continue
            asked = pod["metadata"]["name"]
            try:
                problem = request("GET", f"http://{address(pod['status']['podIP'], METRICS_PORT)}{PAGE}")
            except RequestError as error:
                obstacle = error.message
                break
            return f"its first request has failed ({problem.decode()})" if problem else ""
        if seconds > LONGEST_WAIT:
            break
    return f"its first request got no answer in {LONGEST_WAIT} s ({obstacle})"
