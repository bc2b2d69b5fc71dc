"""Converts the dashboards.yaml of add-ons to Grafana's JSON."""

from __future__ import annotations

import json
from typing import Any

__all__ = ["LOG_SOURCE", "Board", "board_json"]

LOG_SOURCE = {"type": "victoriametrics-logs-datasource", "uid": "logs"}
_WIDTH, _HEIGHT, _COLUMNS = 8, 7, 3
Board = dict[str, Any]
"""A dashboard: its `name`, `title` and `graphs`, and optionally `logs`, with LogsQL queries by title. A graph has a
`title`, a `unit` of Grafana's, and `queries` by legend; with `number` it shows the latest value instead of a line."""


def board_json(board: Board) -> str:
    """The dashboard as a provisioning file for Grafana."""
    return json.dumps(_board(board), separators=(",", ":")) + "\n"


def _board(board: Board) -> dict[str, Any]:
    logs: dict[str, str] = board.get("logs", {})
    return {
        "uid": f"mlops-infra-{board['name']}",
        "title": board["title"],
        "tags": ["mlops-infra"],
        "schemaVersion": 39,
        "editable": False,
        "timezone": "browser",
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "panels": [
            *(_panel(graph, index) for index, graph in enumerate(board["graphs"])),
            *(_log_panel(*one, index) for index, one in enumerate(logs.items(), len(board["graphs"]))),
        ],
    }


def _panel(graph: dict[str, Any], index: int) -> dict[str, Any]:
    source = {"type": "prometheus", "uid": "prometheus"}
    at = {"x": index % _COLUMNS * _WIDTH, "y": index // _COLUMNS * _HEIGHT, "w": _WIDTH, "h": _HEIGHT}
    return {
        "id": index + 1,
        "type": "stat" if graph.get("number", False) else "timeseries",
        "title": graph["title"],
        "datasource": source,
        "gridPos": at,
        "fieldConfig": {"defaults": {"unit": graph["unit"], "min": 0}, "overrides": []},
        "targets": [
            {
                "refId": chr(ord("A") + number),
                "datasource": source,
                "expr": query,
                "legendFormat": legend,
                "instant": graph.get("number", False),
                "range": not graph.get("number", False),
            }
            for number, (legend, query) in enumerate(graph["queries"].items())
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
