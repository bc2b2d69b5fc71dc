"""The pages of a support bundle, and the text and JSON of `doctor bundle`."""

from __future__ import annotations

import json
from typing import Any

from mlops_infra.app.doctor.diagnose import diagnosis_shape
from mlops_infra.app.doctor.support_bundle import Collected, SupportBundle
from mlops_infra.doctor.diagnosis import Diagnosis
from mlops_infra.terminal.console import Style
from mlops_infra.ui.doctor import diagnosis_text
from mlops_infra.ui.doctor_page import index_page

__all__ = ["bundle_pages", "bundle_shape", "bundle_text"]


def bundle_pages(found: Collected, diagnosis: Diagnosis | None, why_none: str) -> dict[str, str]:
    """The diagnosis as text and JSON, and the start page."""
    pages = {}
    if diagnosis is not None:
        pages["doctor.txt"] = diagnosis_text(diagnosis, Style(), all_lines=True) + "\n"
        pages["doctor.json"] = json.dumps(diagnosis_shape(diagnosis), indent=1, default=str) + "\n"
    return {**pages, "index.html": index_page(found, diagnosis, why_none, pages)}


def bundle_text(done: SupportBundle) -> str:
    return f"{done.path}: {done.size / 1e6:.1f} MB, {len(done.collected.files)} files; open index.html in it"


def bundle_shape(done: SupportBundle) -> dict[str, Any]:
    found = done.collected
    return {
        "file": str(done.path),
        "size": done.size,
        "files": sorted([*done.pages, *found.files]),
        "missing": found.missing,
        "cut": found.cut,
        "seconds": round(found.seconds, 1),
    }
