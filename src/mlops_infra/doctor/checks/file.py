"""Warnings of `mlops-infra validate`."""

from __future__ import annotations

from mlops_infra.doctor.check import Check, Severity, Verdict
from mlops_infra.doctor.evidence.file_warnings import RECEIVERS, VERSIONS, warned
from mlops_infra.doctor.view import View


@Check.named("file.warnings", Severity.WARNING, scope="cluster", advice=True)
def _file(view: View, _: str) -> Verdict:
    """Does `mlops-infra validate` have warnings? Its warnings, except those about versions (version.eol) and receivers
    (monitoring.receivers)."""
    others = (VERSIONS, RECEIVERS)
    return warned(f"{path}: {message}" for path, message in view.local.warnings if not path.startswith(others))
