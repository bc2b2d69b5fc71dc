"""Finds templates: in the folder of an add-on, or else in `templates/` of the checkout or of the wheel."""

from __future__ import annotations

from functools import cache
from pathlib import Path

from mlops_infra.render.packaged import packaged_path

__all__ = ["plain_templates", "template_directory", "template_path"]


@cache
def template_directory() -> Path:
    """The directory of templates. Raises InfraError when the installation is incomplete."""
    return packaged_path("templates")


def template_path(name: str) -> Path:
    """The file or directory with this name. `ml/dump.sh.j2` is `dump.sh.j2` among the templates of the add-on `ml`."""
    first, _, rest = name.partition("/")
    own = Path(__file__).parents[1] / "addons" / first / "templates"
    return own / rest if own.is_dir() else template_directory() / name


@cache
def plain_templates(directory: str, suffix: str) -> dict[str, str]:
    """Files of a template directory that Jinja must not render, because they contain braces; by name without suffix."""
    found = sorted(template_path(directory).glob(f"*{suffix}"))
    return {path.name.removesuffix(suffix): path.read_text("utf-8") for path in found}
