"""Short definitions of dashboards, and their conversion to Grafana's JSON."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

__all__ = ["LOG_SOURCE", "Board", "Graph", "board_json"]

LOG_SOURCE = {"type": "victoriametrics-logs-datasource", "uid": "logs"}
_WIDTH, _HEIGHT, _COLUMNS = 8, 7, 3


@dataclass(frozen=True, slots=True)
class Graph:
    """A panel. `lines` are pairs of a query and its legend; `unit` is one of Grafana's (`percentunit`, `bytes`, `s` …).

    `number`: the latest value is shown large instead of a line over time.
    """

    title: str
    unit: str
    lines: tuple[tuple[str, str], ...]
    number: bool = False


@dataclass(frozen=True, slots=True)
class Board:
    """A dashboard. `name` is used for its file and its URL."""

    name: str
    title: str
    graphs: tuple[Graph, ...]
    logs: tuple[tuple[str, str], ...] = ()
    """Lists of log lines below the graphs: pairs of a title and a LogsQL query."""


def board_json(board: Board) -> str:
    """The dashboard as a provisioning file for Grafana."""
    return json.dumps(_board(board), separators=(",", ":")) + "\n"


def _board(board: Board) -> dict[str, Any]:
    return {
        "uid": f"mlops-infra-{board.name}",
        "title": board.title,
        "tags": ["mlops-infra"],
        "schemaVersion": 39,
        "editable": False,
        "timezone": "browser",
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "panels": [
            *(_panel(graph, index) for index, graph in enumerate(board.graphs)),
            *(_log_panel(title, query, index) for index, (title, query) in enumerate(board.logs, len(board.graphs))),
        ],
    }


def _panel(graph: Graph, index: int) -> dict[str, Any]:
    source = {"type": "prometheus", "uid": "prometheus"}
    at = {"x": index % _COLUMNS * _WIDTH, "y": index // _COLUMNS * _HEIGHT, "w": _WIDTH, "h": _HEIGHT}
    return {
        "id": index + 1,
        "type": "stat" if graph.number else "timeseries",
        "title": graph.title,
        "datasource": source,
        "gridPos": at,
        "fieldConfig": {"defaults": {"unit": graph.unit, "min": 0}, "overrides": []},
        "targets": [
            {
                "refId": chr(ord("A") + number),
                "datasource": source,
                "expr": query,
                "legendFormat": legend,
                "instant": graph.number,
                "range": not graph.number,
            }
            for number, (query, legend) in enumerate(graph.lines)
        ],
    }


def _log_panel(title: str, query: str, index: int) -> dict[str, Any]:
    return {
        "id": index + 1,
        "type": "logs",
        "title": title,
        "datasource": LOG_SOURCE,
        # Grafana moves panels up into free space.
        "gridPos": {"x": 0, "y": index * _HEIGHT, "w": _WIDTH * _COLUMNS, "h": _HEIGHT},
        "options": {"showTime": True, "sortOrder": "Descending"},
        "targets": [{"refId": "A", "datasource": LOG_SOURCE, "expr": query, "queryType": "instant", "maxLines": 200}],
    }
