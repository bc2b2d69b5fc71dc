"""What the programs of an endpoint's replicas print, and why one that hung was restarted."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import NoReturn

from mlops_infra.client.base.session import Session
from mlops_infra.client.serving.endpoints import endpoint_named
from mlops_infra.client.serving.unready import program_status
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.serving.health import RESTARTED
from mlops_infra.pod.serving.switching import VERSION

_USUAL_TAIL = 200


class ReplicaLogs:
    """The last `tail` lines of each replica, of the last `seconds`. Without either it has the last 200."""

    def __init__(self, session: Session, name: str, *, tail: int | None, seconds: int | None) -> None:
        self._session, self._name = session, name
        self._limits: Json = {"sinceSeconds": seconds} if seconds else {"tailLines": _USUAL_TAIL}
        if tail is not None:
            self._limits["tailLines"] = tail
        self._last_times: dict[tuple[str, str], str] = {}
        """The time of the last line that was read, by pod and container."""
        self.versions: dict[str, str] = {}
        """The version of each pod that was read."""

    def read(self) -> dict[str, str]:
        """Returns the text of each replica's program, or of its init container while that has not ended."""
        found: dict[str, str] = {}
        for pod, container in self._sources():
            if container == "helper":
                for line in self._new_lines((pod, container), is_earliest=True)[-1:]:
                    found[pod] = f"{line}\n{found[pod]}"
                continue
            try:
                found[pod] = self._session.api("GET", f"pods/{pod}/log", container=container, **self._limits) or ""
            except InfraError as error:
                found[pod] = f"mlops: its log cannot be read: {error.details}\n"
        return found

    def follow(self, show: Callable[[str, str], None], say: Callable[[str], None]) -> NoReturn:
        """Shows each line with its pod, also of later replicas. Raises InfraError when the endpoint is gone."""
        earliest, is_connected = set(self._sources()), True
        while True:
            try:
                sources = self._sources()
                if not sources:
                    endpoint_named(self._session, self._name)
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
        pods = self._session.items("pods", f"{ENDPOINT}={self._name}")
        self.versions |= {pod["metadata"]["name"]: pod["metadata"]["labels"].get(VERSION, "unknown") for pod in pods}
        sources = []
        for pod in pods:
            name = pod["metadata"]["name"]
            sources.append((name, "fetch" if pod["status"]["phase"] == "Pending" else "program"))
            if program_status(pod).get("restartCount"):
                sources.append((name, "helper"))
        return sources

    def _new_lines(self, source: tuple[str, str], *, is_earliest: bool) -> list[str]:
        (pod, container), last = source, self._last_times.get(source)
        limits: Json = {"sinceTime": _in_whole_seconds(last)} if last else {}
        is_start = last is None and is_earliest
        if is_start:
            # Even with --tail 0 the time of the last line is needed.
            limits = {name: max(value, 1) for name, value in self._limits.items()}
        try:
            text = self._session.api("GET", f"pods/{pod}/log", container=container, timestamps="true", **limits) or ""
        except InfraError:
            return []  # It has not started, or its node is away. The other replicas must not wait for it.
        # The kubelet writes all times with the same length, in its node's zone, so they compare as texts.
        stamped = [line.partition(" ") for line in text.split("\n") if line[:4].isdigit() and line[19:20] == "."]
        new = [(stamp, line) for stamp, _, line in stamped if stamp > (last or "")]
        if new:
            self._last_times[source] = max(stamp for stamp, _ in new)
        elif is_start and "sinceSeconds" not in self._limits:
            self._last_times[source] = ""
        if is_start and self._limits.get("tailLines") == 0:
            return []
        if container == "helper":
            return [f"{line} (at {_in_whole_seconds(stamp)})" for stamp, line in new if RESTARTED in line]
        return [line for _, line in new]


def _in_whole_seconds(stamp: str) -> str:
    return re.sub(r"\.\d+", "", stamp)
