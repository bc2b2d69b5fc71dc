"""Queries to Prometheus and Alertmanager through a master, which needs no open port."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from shlex import join
from typing import Any
from urllib.parse import quote as escaped

from mlops_infra.addons.monitoring.login import asking_prelude
from mlops_infra.core import Command, CommandFact, Facts

__all__ = [
    "ACTIVE_TARGETS",
    "TARGETS_PATH",
    "Sample",
    "active_targets",
    "alertmanager_path",
    "parse_responses",
    "prometheus_path",
    "query_command",
    "query_script",
    "responses_of",
    "samples",
]

_PROMETHEUS, _ALERTMANAGER = "prometheus-server:9090", "alertmanager:9093"
_MARK = "@@@"
_SECONDS = 10
ACTIVE_TARGETS = "/api/v1/targets?state=active"
"""What Prometheus scrapes at present. The series `up` keeps a target that vanished while Prometheus was restarted for
five more minutes."""
TARGETS_PATH = f"{_PROMETHEUS}{ACTIVE_TARGETS}"
"""Paths begin with Service and port here."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One time series of an instant query's result, with its value."""

    labels: Mapping[str, str]
    value: float


def prometheus_path(query: str) -> str:
    """The path of an instant query (https://prometheus.io/docs/prometheus/latest/querying/api/)."""
    return f"{_PROMETHEUS}/api/v1/query?query={escaped(query, safe='')}"


def alertmanager_path(path: str) -> str:
    """The path of an Alertmanager resource, `/api/v2/…`."""
    return f"{_ALERTMANAGER}{path}"


def query_script(paths: Sequence[str]) -> str:
    """Prints the response for each path; an empty one for a failed request."""
    calls = (f"echo {_MARK}\nask {_words(path)} 2>/dev/null || :; echo\n" for path in paths)
    return asking_prelude() + "".join(calls)


def query_command(name: str, paths: Sequence[str]) -> Command:
    """The same script as a probe with a unique `name`."""
    return Command(f"raw:{name}", query_script(paths), timeout=_SECONDS * len(paths) + 5)


def parse_responses(text: str, count: int) -> tuple[Any, ...]:
    """The JSON of each path; None for a failed request."""
    parts = [part.strip() for part in text.split(f"{_MARK}\n")[1:]]
    return tuple(_json(parts[index]) if index < len(parts) else None for index in range(count))


def responses_of(facts: Facts, command: Command, count: int) -> tuple[Any, ...] | None:
    """None if the host did not respond at all."""
    fact = facts.answer(command)
    return parse_responses(fact.stdout, count) if isinstance(fact, CommandFact) and fact.rc == 0 else None


def samples(response: Any) -> tuple[Sample, ...] | None:
    """The result of an instant query; None for a failed one."""
    if not isinstance(response, Mapping) or response.get("status") != "success":
        return None
    found = response.get("data", {}).get("result", [])
    return tuple(Sample(one["metric"], float(one["value"][1])) for one in found)


def active_targets(response: Any) -> tuple[Sample, ...] | None:
    """The answer to ACTIVE_TARGETS, with the value 1 for up and 0 for down; None for a failed request.

    Targets that were not scraped yet are left out.
    """
    if not isinstance(response, Mapping) or response.get("status") != "success":
        return None
    found = response.get("data", {}).get("activeTargets") or ()
    return tuple(Sample(one["labels"], float(one["health"] == "up")) for one in found if one["health"] != "unknown")


def _words(path: str) -> str:
    """The arguments of `ask`."""
    place, _, rest = path.partition("/")
    service, port = place.split(":")
    return join((f"services/{service}", port, f"/{rest}"))


def _json(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return None
