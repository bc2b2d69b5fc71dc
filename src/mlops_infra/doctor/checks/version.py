"""Versions past their end of life."""

from __future__ import annotations

from mlops_infra.doctor.check import Check, Severity, Verdict
from mlops_infra.doctor.evidence.file_warnings import VERSIONS, warned
from mlops_infra.doctor.view import View


@Check.named("version.eol", Severity.WARNING, scope="cluster", advice=True)
def _versions(view: View, _: str) -> Verdict:
    """Are the versions still maintained? Versions past their end of life, missing security fixes, and components
    without maintenance."""
    return warned(words for place, words in view.local.warnings if place.startswith(VERSIONS))
