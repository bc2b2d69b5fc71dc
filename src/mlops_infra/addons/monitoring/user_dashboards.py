"""The user's dashboards: from the forms in which Grafana exports them to the one that it provisions."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from mlops_infra.addons.monitoring.dashboard_json import LOG_SOURCE
from mlops_infra.model.limits import MIB
from mlops_infra.model.loading.files import Unreadable, parse_json
from mlops_infra.model.releases.upgrade_path import is_older

__all__ = ["Dashboard", "read_dashboard"]

_V2_FROM = "13"
"""Files can have schema v2 since grafana/grafana#113620; it is the default from this release on."""
_OWN = {"datasource": "", "grafana": "grafana", "__expr__": "__expr__", "dashboard": ""}
"""The types of Grafana's built-in data sources."""
_MIGRATED = ("grafana-piechart-panel", "grafana-worldmap-panel", "grafana-singlestat-panel")
"""Plugins whose panels Grafana converts to its own."""
_VARIABLE = re.compile(r"\$\{?(\w+)\}?")


@dataclass(slots=True)
class Dashboard:
    """`refused`: why Grafana cannot show it; `text` is that of the file then. `gaps`: parts that it cannot show."""

    text: str
    title: str = ""
    uid: str = ""
    refused: str = ""
    gaps: list[str] = field(default_factory=list)


@cache
def read_dashboard(text: str, version: str, *, has_logs: bool) -> Dashboard:
    """`version`: of Grafana. `has_logs`: it has the data source for VictoriaLogs. Raises Unreadable.

    A file that needs no change keeps its text.
    """
    given = parse_json(text)
    board = _unwrapped(given)
    if not isinstance(board, dict):
        raise Unreadable("is not a dashboard: it must be a JSON object")
    found = Dashboard(text, str(board.get("title") or "").strip(), str(board.get("uid") or ""))
    is_v2 = "elements" in board or "layout" in board
    if is_v2 and is_older(version, _V2_FROM):
        found.refused = f"it has schema v2, and Grafana {version} reads only the classic one: export it as `Classic`"
    elif not found.title:
        found.refused = "it has no title"
    elif not re.fullmatch(r"[\w-]{0,40}", found.uid, re.ASCII):
        found.refused = "its `uid` must have at most 40 letters, digits, `-` and `_`"
    else:
        sources = {"prometheus": "prometheus", **({LOG_SOURCE["type"]: LOG_SOURCE["uid"]} if has_logs else {})}
        made = _Binder(board, sources, found).bound()
        if is_v2:
            made = _as_resource(made, given, found)
        if not found.refused and (made != given or len(text.encode()) > MIB):
            found.text = _compact(made)
    if len(found.text.encode()) > MIB:
        raise Unreadable(found.refused or "is larger than 1 MiB even without its spaces, the limit of a ConfigMap")
    return found


def _unwrapped(given: Any) -> Any:
    """Without what the HTTP API puts around a dashboard: `dashboard` and `meta`, or a resource with `spec`."""
    if not isinstance(given, dict) or "title" in given:
        return given
    if isinstance(given.get("dashboard"), dict):
        return _unwrapped(given["dashboard"])
    if given.get("kind") in ("Dashboard", "DashboardWithAccessInfo") and isinstance(given.get("spec"), dict):
        name = _mapping(given.get("metadata")).get("name")
        return {**given["spec"], **({"uid": name} if name else {})}
    return given


def _as_resource(board: dict[str, Any], given: dict[str, Any], found: Dashboard) -> dict[str, Any]:
    """Grafana provisions schema v2 only in this form."""
    found.uid = found.uid or hashlib.sha256(found.title.encode("utf-8", "replace")).hexdigest()[:14]
    return {
        "apiVersion": given.get("apiVersion", "dashboard.grafana.app/v2"),
        "kind": "Dashboard",
        "metadata": {"name": found.uid},
        "spec": {key: value for key, value in board.items() if key != "uid"},
    }


def _compact(board: Any) -> str:
    text = json.dumps(board, separators=(",", ":"), ensure_ascii=False)
    return text.encode("utf-8", "replace").decode() + "\n"  # JSON can hold half a character


def _mapping(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _items(value: Any) -> Iterator[dict[str, Any]]:
    given = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return (item for item in given if isinstance(item, dict))


class _Binder:
    """Does what Grafana's import page does. `sources`: the `uid` of our data source for each type."""

    def __init__(self, board: dict[str, Any], sources: dict[str, str], found: Dashboard) -> None:
        self.board, self.sources, self.found = board, sources, found
        self.variables = {str(one.get("name")) for one in _items(_mapping(board.get("templating")).get("list"))}
        self.library = {str(one.get("uid")): one.get("model") for one in _items(board.get("__elements"))}
        self.inputs: dict[str, str] = {}
        self.missing: dict[str, None] = {}
        self.is_bound = False

    def bound(self) -> dict[str, Any]:
        for one in _items(self.board.get("__inputs")):
            name, kind = str(one.get("name")), str(one.get("pluginId"))
            if one.get("type") == "constant":
                self.inputs[name] = str(one.get("value", ""))
            elif uid := self._uid(kind):
                self.inputs[name] = uid
        kept = {key: value for key, value in self.board.items() if key not in ("__inputs", "__elements")}
        made: dict[str, Any] = self._value(kept if self.inputs or self.library else self.board, "")
        if self.missing and not self.is_bound:
            self.found.refused = f"it needs a data source that this Grafana lacks: {', '.join(self.missing)}"
        elif self.missing:
            self.found.gaps.append(f"this Grafana has no data source {', '.join(self.missing)}")
        self.found.gaps = list(dict.fromkeys(self.found.gaps))
        return made

    def _uid(self, kind: str) -> str:
        """Of our data source of this type; empty if there is none."""
        self.is_bound |= kind in self.sources
        if kind not in self.sources and kind not in _OWN:
            self.missing[kind] = None
        return self.sources.get(kind) or _OWN.get(kind, "")

    def _value(self, value: Any, key: str) -> Any:
        if key == "datasource":
            return self._source(value)
        if isinstance(value, list):
            return [self._value(item, key) for item in value]
        if isinstance(value, dict):
            value = self._panel(value) if key == "panels" else value
            return {name: self._value(part, name) for name, part in value.items()}
        if isinstance(value, str) and "${" in value:
            return re.sub(r"\$\{([^{}]+)\}", lambda found: self.inputs.get(found[1], found[0]), value)
        return value

    def _source(self, source: Any) -> Any:
        """A plain export has the `uid` of a data source in the Grafana that it came from."""
        if isinstance(source, str):
            return self._named(source)
        if not isinstance(source, dict) or not isinstance(uid := source.get("uid"), str):
            return source
        kind = str(source.get("type") or "")
        if not kind or "$" in kind:
            return {**source, "uid": self._named(uid)}
        ours, named = self._uid(kind), _VARIABLE.fullmatch(uid)
        if named and named[1] in self.variables and named[1] not in self.inputs:
            return source
        return {**source, "uid": ours if kind in self.sources else self._value(uid, "")}

    def _named(self, name: str) -> str:
        """A data source of which only its name or `uid`, or a variable for it, is known."""
        if named := _VARIABLE.fullmatch(name):
            if named[1] in self.inputs or named[1] in self.variables:
                return self.inputs.get(named[1], name)
        elif name in ("", "Prometheus", "Logs", "default", *_OWN, *self.sources.values()) or name.startswith("-- "):
            self.is_bound |= name.lower() in ("prometheus", "default")
            return name
        if "prom" in name.lower():
            return self._uid("prometheus")
        self.found.gaps.append(f"this Grafana has no data source `{name}`")
        return name

    def _panel(self, panel: dict[str, Any]) -> dict[str, Any]:
        # Without a data source it uses the default one.
        self.is_bound |= bool(panel.get("targets")) and not panel.get("datasource")
        if shared := _mapping(panel.get("libraryPanel")):
            if model := _mapping(self.library.get(str(shared.get("uid")))):
                own: dict[str, Any] = {key: panel[key] for key in ("id", "gridPos") if key in panel}
                return {**{k: v for k, v in model.items() if k not in ("libraryPanel", "panels")}, **own}
            self.found.gaps.append(f"the library panel `{shared.get('name')}` is not in the file")
        elif (kind := str(panel.get("type"))).endswith("-panel") and kind not in _MIGRATED:
            self.found.gaps.append(f"this Grafana lacks the plugin {kind}")
        return panel
