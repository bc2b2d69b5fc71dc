"""Reads files of `examples/`: of the checkout, or of the copy in the wheel."""

from __future__ import annotations

from mlops_infra.render.packaged import packaged_path

__all__ = ["example_file"]


def example_file(path: str) -> str:
    """The text of `examples/<path>`. Raises InfraError when the installation is incomplete."""
    return packaged_path(f"examples/{path}").read_text("utf-8")
