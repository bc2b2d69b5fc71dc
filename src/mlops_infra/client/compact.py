"""The smaller defaults of runs and endpoints on a compact platform, which has one node."""

from __future__ import annotations

from mlops_infra.client.session import Session
from mlops_infra.kube.sizes import COMPACT
from mlops_infra.pod.contract import SETTINGS_MAP


def is_compact(session: Session) -> bool:
    found = session.api("GET", f"configmaps/{SETTINGS_MAP}") or {}
    return COMPACT in found.get("data", {})
