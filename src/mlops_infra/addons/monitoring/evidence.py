"""Answers of Prometheus to the doctor's queries."""

from __future__ import annotations

import json
from collections.abc import Mapping

from mlops_infra.doctor.check import Skipped
from mlops_infra.doctor.probes import kubelet, output_of
from mlops_infra.doctor.view import View

__all__ = ["OFF", "SILENT", "answer"]

OFF = Skipped("monitoring is off in cluster.yaml, or no node runs ordinary pods")

SILENT = Skipped("Prometheus did not respond to any master")


def answer(view: View, key: str) -> list[Mapping[str, str]] | None:
    """Labels of each series that a query returned; None if Prometheus did not respond to any master."""

    for master in view.cluster.hosts.masters:
        text = "".join((output_of(view.facts(master.name), kubelet(view.cluster)) or {}).get(key, ()))
        try:
            found = json.loads(text)
        except ValueError:
            continue
        if isinstance(found, dict) and found.get("status") == "success":
            return [one.get("metric", {}) for one in found.get("data", {}).get("result", ())]
    return None
