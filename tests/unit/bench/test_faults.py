"""The page with diagnosed faults."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from fault_record import FaultRecord
from faults import page


def line(*faults: str, correct: bool = True, healthy_after: float | None = 7.2, **more: Any) -> dict[str, Any]:
    first = [("cri.up", "worker-1", "containerd is stopped")]
    return {
        "faults": list(faults), "first": first, "correct": correct, "findings": 1, "folded": 4, "run": 4.26,
        "found_after": 5.0, "healthy_after": healthy_after, "removed": [], "at": "2026-11-23 10:00",
        **more,
    }  # fmt: skip


def test_a_row_has_the_finding_with_its_page_and_the_repair() -> None:
    assert (
        "| containerd stopped | [cri.up](checks/cri-checks.md#criup) worker-1: containerd is stopped "
        "| yes | command | 4, 0 |"
    ) in page([line("containerd stopped")], "a machine")


def test_failures_are_counted_and_shown() -> None:
    text = page([line("a"), line("b", correct=False, healthy_after=None)], "a machine")
    assert (
        "Faults: 2. First finding correct: 1. Repaired: 1, 1 of them by the recommended command, and 0 by the test"
        in text
    )
    assert "| **no** | **nothing** |" in text


def test_repairs_by_the_test_are_counted_separately() -> None:
    text = page([line("a"), line("a power cut", removed=["a power cut"])], "a machine")
    assert "Repaired: 2, 1 of them by the recommended command, and 1 by the test" in text
    assert "| yes | test |" in text


def test_the_newest_record_of_a_fault_is_used() -> None:
    text = page([line("a", correct=False), line("a"), line("a", "b")], "a machine")
    assert "**no**" not in text
    assert text.index("| a |") < text.index("## Two at once") < text.index("| a<br>b |")


def test_the_page_describes_the_machine() -> None:
    text = page([line("a"), line("b")], "2 × a CPU")
    assert "2 × a CPU; 2026-11-23." in text


def test_records_are_appended_to_the_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    record = FaultRecord(["a"])
    record.looked([{"check": "cri.up", "host": "w1", "brief": "stopped", "follows": [{}, {}]}, {}], 1.0, correct=True)
    record.healthy()
    monkeypatch.delenv("MLOPS_INFRA_FAULTS", raising=False)
    record.keep()
    monkeypatch.setenv("MLOPS_INFRA_FAULTS", str(tmp_path / "lines"))
    record.keep()
    (kept,) = (tmp_path / "lines").read_text().splitlines()
    assert '"first": [["cri.up", "w1", "stopped"]]' in kept
    assert '"findings": 2, "folded": 2' in kept
