"""Asks Prometheus whether it has the user's rule groups."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.addons.monitoring.login import asking_prelude
from mlops_infra.common.text import some_of
from mlops_infra.core import Change, Command, Facts, Kind, Probe, Shell
from mlops_infra.render import render

__all__ = ["LoadedRules"]


@dataclass(frozen=True, slots=True)
class LoadedRules:
    """Prometheus lists these groups. `groups`: their names, by the name of the user's file."""

    groups: Mapping[str, tuple[str, ...]] = field(hash=False)

    id = "ready:own-rules"
    title = "Prometheus has your rule groups"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self._probe})

    def diff(self, facts: Facts) -> Change | None:
        answer, listed = facts.value(self._probe), set()
        for line in answer.stdout.split("\n") if answer else ():
            with suppress(KeyError, ValueError):
                group = json.loads(f"{{{line}}}")
                listed.add((group["file"].rpartition("/")[2].removeprefix("own-"), group["name"]))
        wanted = [(file, name) for file, names in self.groups.items() for name in names]
        if not (missing := [f"{name} ({file})" for file, name in wanted if (file, name) not in listed]):
            return None
        wait = Shell("wait for your rule groups", _script(len(wanted)), 120)
        return Change(self.id, self.title, Kind.RUN, f"not listed: {some_of(missing, 3)}", (wait,), is_wait=True)

    @property
    def _probe(self) -> Command:
        return Command(self.id, _script(0), 20)


def _script(count: int) -> str:
    return asking_prelude() + render("monitoring/own-rules.sh.j2", count=count)
