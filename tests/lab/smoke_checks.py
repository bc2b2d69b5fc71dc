"""Runs `smoke` in a lab, and reads its results."""

import json
from typing import Any

from platform_lab import PlatformLab

LATE = {"top", "ml-scraped", "targets", "watchdog"}
"""Checks of periodic measurements, which metrics-server and Prometheus may not have right after `up`."""


def smoke(lab: PlatformLab, *words: str, rc: int | None = 0) -> dict[str, Any]:
    """`rc`: the expected exit code; None: 0 or 2."""
    done = lab.run("--lab", "smoke", *words, "--json")
    assert done.returncode in ((0, 2) if rc is None else (rc,)), done.stdout + done.stderr
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


def results(answer: dict[str, Any]) -> dict[str, str]:
    return {c["id"]: c["result"] for c in answer["checks"]}


def left(lab: PlatformLab) -> str:
    return lab.kubectl("get namespaces -l app.kubernetes.io/managed-by=mlops-infra-smoke -o name").strip()
