"""What a haproxy.cfg that somebody else wrote does for the cluster."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

__all__ = ["Entrance", "entrances"]

_PORT = re.compile(r":(\d+)$")
_PROXIES = ("frontend", "listen", "backend")


@dataclass(slots=True)
class _Section:
    name: str
    kind: str
    ports: list[int] = field(default_factory=list)
    uses: list[str] = field(default_factory=list)
    servers: list[tuple[str, int]] = field(default_factory=list)
    ends_tls: bool = False
    is_statistics: bool = False


@dataclass(frozen=True, slots=True)
class Entrance:
    """A port that HAProxy listens on. `target`: the port of all its servers if these are nodes, else 0."""

    name: str
    port: int
    target: int
    is_statistics: bool = False


def entrances(text: str, nodes: Collection[str]) -> tuple[Entrance, ...]:
    """The ports of all frontends. `nodes`: addresses. What is not understood has the target 0."""
    sections = list(_sections(text))
    backends = {s.name: s for s in sections if s.kind == "backend"}
    found = []
    for front in (s for s in sections if s.kind != "backend"):
        behind = [
            *front.servers,
            *(server for name in front.uses if name in backends for server in backends[name].servers),
        ]
        targets = {port for address, port in behind if address in nodes}
        is_plain = len(targets) == 1 and all(address in nodes for address, _ in behind) and not front.ends_tls
        target = targets.pop() if is_plain and len(front.uses) <= 1 else 0
        found += [Entrance(front.name, port, target, front.is_statistics and not behind) for port in front.ports]
    return tuple(found)


def _sections(text: str) -> Iterator[_Section]:
    current: _Section | None = None
    for line in text.splitlines():
        words = line.partition("#")[0].split()
        if not words:
            continue
        if not line[0].isspace() and words[0] in (*_PROXIES, "global", "defaults", "userlist", "peers", "resolvers"):
            if current:
                yield current
            current = _Section(words[1], words[0]) if words[0] in _PROXIES and len(words) > 1 else None
            words = ["bind", *words[2:]] if current and len(words) > 2 else [""]
        if current is None:
            continue
        match words:
            case ["bind", places, *options]:
                current.ports += [int(found[1]) for place in places.split(",") if (found := _PORT.search(place))]
                current.ends_tls |= "ssl" in options
            case ["default_backend" | "use_backend", name, *_]:
                current.uses.append(name)
            case ["server", _, place, *_] if found := _PORT.search(place):
                current.servers.append((place[: found.start()].strip("[]"), int(found[1])))
            case ["stats", *_] | ["http-request", "use-service", "prometheus-exporter", *_]:
                current.is_statistics = True
    if current:
        yield current
