"""What the programs of an endpoint's replicas print, with their failed requests and the reasons for restarts."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from functools import partial
from operator import itemgetter
from typing import NoReturn

from mlops_infra.client.base.session import Session
from mlops_infra.client.serving.endpoints import deployment_named
from mlops_infra.common.json_types import Json
from mlops_infra.common.threads import in_background
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.contract.endpoints import ENDPOINT, WATCHES, has_helper
from mlops_infra.pod.serving.health import RESTARTED
from mlops_infra.pod.serving.probation_officer import BEFORE_ROLLBACK
from mlops_infra.pod.serving.record_buffer import NOT_RECORDED
from mlops_infra.pod.serving.request_log import FAILED_REQUEST
from mlops_infra.pod.serving.switching import VERSION

_USUAL_TAIL = 200
_FOR_USERS = (RESTARTED, FAILED_REQUEST, NOT_RECORDED)


class ReplicaLogs:
    """The last `tail` lines of each replica, of the last `seconds`.

    Without either it has the last 200 of its program and of its helper, so that neither displaces the other's.
    """

    def __init__(self, session: Session, name: str, *, tail: int | None, seconds: int | None) -> None:
        self._session, self._name = session, name
        self._tail = tail
        self._limits: Json = {"sinceSeconds": seconds} if seconds else {"tailLines": _USUAL_TAIL}
        if tail is not None:
            self._limits["tailLines"] = tail
        self._last_times: dict[tuple[str, str], str] = {}
        """The time of the last line that was read, by pod and container."""
        self.versions: dict[str, str] = {}
        """The version of each pod that was read."""

    def read(self) -> dict[str, str]:
        """Returns the text of each replica's program, or of its init container while that has not ended."""
        asked = {source: in_background(partial(self._lines, source, self._limits)) for source in self._sources()}
        by_pod: dict[str, list[tuple[str, str]]] = {}
        for (pod, container), answer in asked.items():
            try:
                lines = _shown(container, answer.result())
            except InfraError as error:
                lines = [("", f"mlops: the log of its {container} cannot be read: {error.details}")]
            if lines or container != "watcher":
                by_pod[pod] = sorted([*by_pod.get(pod, ()), *lines], key=itemgetter(0))
        if self._tail:
            by_pod = {pod: lines[-self._tail :] for pod, lines in by_pod.items()}
        return {pod: "".join(f"{line}\n" for _, line in lines) for pod, lines in by_pod.items()}

    def follow(self, show: Callable[[str, str], None], say: Callable[[str], None]) -> NoReturn:
        """Shows each line with its pod, also of later replicas. Raises InfraError when the endpoint is gone."""
        earliest, is_connected = set(self._sources()), True
        while True:
            try:
                sources = self._sources()
                if all(container == "watcher" for _, container in sources):
                    deployment_named(self._session, self._name)
                for source in sources:
                    for line in self._new_lines(source, is_earliest=source in earliest):
                        show(source[0], line)
                is_connected = True
            except UnreachableError:
                if is_connected:
                    say("the connection is lost; the log will continue here")
                is_connected = False
            time.sleep(1)

    def _sources(self) -> list[tuple[str, str]]:
        watchers = in_background(lambda: self._session.items("pods", f"{WATCHES}={self._name}"))
        pods = self._session.items("pods", f"{ENDPOINT}={self._name}")
        self.versions |= {pod["metadata"]["name"]: pod["metadata"]["labels"].get(VERSION, "unknown") for pod in pods}
        sources = []
        for pod in pods:
            name = pod["metadata"]["name"]
            sources.append((name, "fetch" if pod["status"]["phase"] == "Pending" else "program"))
            if has_helper(pod) and pod["status"]["phase"] != "Pending":
                sources.append((name, "helper"))
        running = [pod for pod in watchers.result() if pod["status"]["phase"] == "Running"]
        return [*((pod["metadata"]["name"], "watcher") for pod in running), *sources]

    def _lines(self, source: tuple[str, str], limits: Json) -> list[tuple[str, str]]:
        """Returns a container's lines with their times. Raises InfraError."""
        pod, container = source
        text = self._session.api("GET", f"pods/{pod}/log", container=container, timestamps="true", **limits) or ""
        # The kubelet writes all times with the same length, in its node's zone, so they compare as texts.
        parts = (line.partition(" ") for line in text.split("\n") if line[:4].isdigit() and line[19:20] == ".")
        return [(stamp, line) for stamp, _, line in parts]

    def _new_lines(self, source: tuple[str, str], *, is_earliest: bool) -> list[str]:
        last = self._last_times.get(source)
        limits: Json = {"sinceTime": _in_whole_seconds(last)} if last else {}
        is_start = last is None and is_earliest
        if is_start:
            # Even with --tail 0 the time of the last line is needed.
            limits = {name: max(value, 1) for name, value in self._limits.items()}
        try:
            stamped = self._lines(source, limits)
        except InfraError:
            return []  # It has not started, or its node is away. The other replicas must not wait for it.
        new = [(stamp, line) for stamp, line in stamped if stamp > (last or "")]
        if new:
            self._last_times[source] = max(stamp for stamp, _ in new)
        elif is_start and "sinceSeconds" not in self._limits:
            self._last_times[source] = ""
        # The lines of --tail are those of the program.
        if is_start and (self._tail == 0 or (self._tail and source[1] in ("helper", "watcher"))):
            return []
        return [line for _, line in _shown(source[1], new)]


def _shown(container: str, lines: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Of the lines of a helper or the watcher only some are for users. A helper's get their time."""
    if container == "watcher":
        return [(stamp, line) for stamp, line in lines if BEFORE_ROLLBACK in line]
    if container != "helper":
        return lines
    wanted = [(stamp, line) for stamp, line in lines if any(words in line for words in _FOR_USERS)]
    return [(stamp, f"{line} (at {_in_whole_seconds(stamp)})") for stamp, line in wanted]


def _in_whole_seconds(stamp: str) -> str:
    return re.sub(r"\.\d+", "", stamp)
