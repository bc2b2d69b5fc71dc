"""`events`: the events of the cluster, grouped by cause, newest first."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from typing import Any

from mlops_infra.app.no_api import no_api
from mlops_infra.app.platform import Platform
from mlops_infra.core import API, ApiList
from mlops_infra.engine.run import Engine
from mlops_infra.errors import InfraError

__all__ = ["EVENTS", "EventGroup", "events_of", "events_shape", "fold", "read_events", "watch"]

EVENTS = ApiList("events")
_OBJECTS = 5


@dataclass(frozen=True, slots=True)
class EventGroup:
    """Events with the same cause. `count`: their total number; `objects`: the affected ones; `message`: the newest."""

    last: datetime
    first: datetime
    warning: bool
    reason: str
    message: str
    objects: tuple[str, ...]
    count: int


def read_events(engine: Engine) -> tuple[Mapping[str, Any], ...]:
    """The events of all namespaces. Raises InfraError if no API server responds."""
    observation = engine.observe({API: frozenset({EVENTS})})
    found = observation.api.value(EVENTS)
    if found is None:
        raise no_api("the list of events", observation)
    return found


def events_of(platform: Platform) -> tuple[Mapping[str, Any], ...]:
    """The events of all namespaces, over new connections."""
    with _engine_of(platform) as engine:
        return read_events(engine)


def watch(
    platform: Platform,
    interval: float,
    report: Callable[[str], None],
    *,
    warnings: bool = False,
    about: Iterable[str] = (),
) -> Iterator[list[EventGroup]]:
    """Yields all events, then new ones whenever there are some, oldest first. Never ends.

    Reports once if the API servers stop responding, and tries again over new connections. Raises InfraError if the
    first query fails. `interval`: seconds between queries.
    """
    shown: set[object] = set()
    engine, problem, first = _engine_of(platform), "", True
    try:
        while True:
            try:
                found = fold(read_events(engine), warnings=warnings, about=about)
                problem = ""
            except InfraError as error:
                if first:
                    raise
                if error.brief != problem:
                    report(f"{error.brief}; trying again every {interval:g} s")
                problem, found = error.brief, []
            first = False
            observation = engine.observation
            if problem or observation is None or observation.problems:
                # An engine does not connect again to a host that failed.
                engine.close()
                engine = _engine_of(platform)
            new = [one for one in reversed(found) if _identity(one) not in shown]
            shown = {_identity(one) for one in found} or shown
            if new:
                yield new
            time.sleep(interval)
    finally:
        engine.close()


def _identity(one: EventGroup) -> object:
    return one.objects, one.reason, one.last, one.count


def _engine_of(platform: Platform) -> Engine:
    """An engine over the masters, which run the API servers."""
    return platform.engine_over(host.name for host in platform.cluster.hosts.masters)


def fold(events: Iterable[Mapping[str, Any]], *, warnings: bool = False, about: Iterable[str] = ()) -> list[EventGroup]:
    """Groups events by cause, newest first. `warnings`: only these; `about`: only events of these hosts."""
    hosts = set(about)
    groups: dict[tuple[str, str, str, str], list[Mapping[str, Any]]] = {}
    for event in events:
        if warnings and event.get("type") != "Warning":
            continue
        if hosts and not hosts & _hosts(event):
            continue
        groups.setdefault(_cause(event), []).append(event)
    return sorted((_event_group(group) for group in groups.values()), key=lambda f: f.last, reverse=True)


def _hosts(event: Mapping[str, Any]) -> set[str]:
    involved = event.get("involvedObject") or {}
    named = {(event.get("source") or {}).get("host", ""), event.get("reportingInstance", "")}
    return named | ({involved.get("name", "")} if involved.get("kind") == "Node" else set())


def _cause(event: Mapping[str, Any]) -> tuple[str, str, str, str]:
    """The same for events that differ only in names, numbers and ids: kind, namespace, reason, generalized message."""
    involved = event.get("involvedObject") or {}
    message = event.get("message") or ""
    whole = involved.get("name") or ""
    for name in (whole, whole.rpartition("-")[0]):  # the longer one first, it starts with the other
        message = message.replace(name, "·") if len(name) > 3 else message
    message = re.sub(r"·(-[a-z0-9]{4,10})+\b", "·", message)  # objects that it created: its name with a random suffix
    message = re.sub(r"\b[0-9a-f]{8,}(-[0-9a-f]{4,})*\b|\d+(\.\d+)*", "·", message)
    return involved.get("kind", ""), involved.get("namespace", ""), event.get("reason") or "", message


def _event_group(group: list[Mapping[str, Any]]) -> EventGroup:
    newest = max(group, key=_last)
    objects = dict.fromkeys(_object(e) for e in sorted(group, key=_last, reverse=True))
    return EventGroup(
        _last(newest),
        min(_first(e) for e in group),
        newest.get("type") == "Warning",
        newest.get("reason") or "",
        (newest.get("message") or "").strip(),
        tuple(objects),
        sum(_count(e) for e in group),
    )


def _object(event: Mapping[str, Any]) -> str:
    involved = event.get("involvedObject") or {}
    space = f"{involved['namespace']}/" if involved.get("namespace") else ""
    return f"{str(involved.get('kind', '')).lower()} {space}{involved.get('name', '')}"


def _count(event: Mapping[str, Any]) -> int:
    return int(event.get("count") or (event.get("series") or {}).get("count") or 1)


def _last(event: Mapping[str, Any]) -> datetime:
    series = event.get("series") or {}
    return _time(series.get("lastObservedTime") or event.get("lastTimestamp") or _created(event))


def _first(event: Mapping[str, Any]) -> datetime:
    return _time(event.get("firstTimestamp") or _created(event))


def _created(event: Mapping[str, Any]) -> Any:
    return event.get("eventTime") or (event.get("metadata") or {}).get("creationTimestamp")


def _time(text: Any) -> datetime:
    try:
        return datetime.fromisoformat(str(text))
    except ValueError:
        return datetime.fromtimestamp(0, UTC)


def events_shape(found: Iterable[EventGroup]) -> dict[str, Any]:
    return {
        "events": [
            asdict(one) | {"last": one.last.isoformat(), "first": one.first.isoformat(), "objects": [*one.objects]}
            for one in found
        ]
    }
