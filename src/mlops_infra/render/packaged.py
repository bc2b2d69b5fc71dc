"""Finds what the wheel includes from outside the package: templates, examples and the manual."""

from __future__ import annotations

from pathlib import Path

from mlops_infra.errors import InfraError

__all__ = ["REINSTALL", "packaged_path"]

REINSTALL = "Install it again from its checkout or wheel: uv tool install --reinstall --python 3.15 PATH"
_PACKAGE = Path(__file__).resolve().parents[1]


def packaged_path(name: str) -> Path:
    """Returns the wheel's copy of this path of the checkout, or else the original. Raises InfraError without either."""
    packaged = _PACKAGE / "_data" / name
    checkout = _PACKAGE.parents[1] / name
    for candidate in (packaged, checkout):
        if candidate.exists():
            return candidate
    raise InfraError(
        f"This installation of mlops-infra lacks {name}",
        details=f"looked for {packaged} and {checkout}",
        remedy=REINSTALL,
    )
