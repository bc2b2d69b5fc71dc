"""What the sidecar asks of every kind of log store."""

import json
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from typing import Any, NamedTuple

from mlops_infra.common.json_types import Json

NAMESPACE, CONTAINER = "kubernetes.pod_namespace", "kubernetes.container_name"
MOST_GROUPS = 50
Groups = Iterator[tuple[list[str], int]]


class Count(NamedTuple):
    """The lines of five minutes that have these `fields` and one of the `phrases`, by `labels` (name: field)."""

    fields: dict[str, str]
    phrases: tuple[str, ...]
    labels: dict[str, str]


COUNTS = {
    "all": Count({}, (), {"host": "host"}),
    "error": Count({}, ("error", "fatal", "panic", "exception"), {"namespace": NAMESPACE, "container": CONTAINER}),
    "audit": Count({"SYSLOG_IDENTIFIER": "audit"}, (), {"user": "user.username"}),
    # The words of mm/oom_kill.c in Linux, wal.go in etcd, and eviction_manager.go in the kubelet.
    "oom_kill": Count({"SYSLOG_IDENTIFIER": "kernel"}, ("out of memory: Killed process",), {"host": "host"}),
    "etcd_slow": Count({NAMESPACE: "kube-system", CONTAINER: "etcd"}, ("slow fdatasync",), {"host": "host"}),
    "eviction": Count({"SYSLOG_IDENTIFIER": "kubelet"}, ("pod is evicted successfully",), {"host": "host"}),
}


class Store(ABC):
    """A client of the store in this pod. Its methods raise OSError or HTTPException unless the store succeeds."""

    def __init__(self, settings: Json) -> None:
        self.settings = settings

    @abstractmethod
    def check(self) -> None:
        """Raises unless the store is healthy."""

    @abstractmethod
    def state(self) -> dict[str, float]:
        """Returns the metrics of its disk and of refused lines, by name."""

    @abstractmethod
    def groups(self, count: Count) -> Groups:
        """Yields the largest groups of a count, each with the values of its labels and its number of lines."""

    @abstractmethod
    def maintain(self) -> None:
        """Does one round of the housekeeping that the store does not do itself."""

    def ask(self, method: str, path: str, body: bytes | None = None, timeout: float = 30) -> bytes:
        with self.answer(method, path, body, timeout) as answer:
            return answer.read()

    @contextmanager
    def answer(self, method: str, path: str, body: bytes | None = None, timeout: float = 30) -> Iterator[HTTPResponse]:
        with closing(HTTPConnection("127.0.0.1", self.settings["store_port"], timeout=timeout)) as link:
            link.request(method, path, body, {"Content-Type": "application/json"})
            answer = link.getresponse()
            if answer.status >= 300:
                raise OSError(f"{method} {path.partition('?')[0]}: {answer.status} {answer.read(400)!r}")
            yield answer


def parsed(text: bytes) -> Any:
    return json.loads(text.decode(errors="replace"))
