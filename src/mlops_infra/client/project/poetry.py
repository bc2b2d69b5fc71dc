"""Poetry's notation for dependencies, which pixi has too, as lines of a requirements.txt."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name

from mlops_infra.common.json_types import Json
from mlops_infra.errors import ConfigError

if TYPE_CHECKING:
    from poetry.core.constraints.version import VersionConstraint


def poetry_lines(packages: Json, pins: Sequence[str] = ()) -> Iterator[str]:
    """Yields Poetry's table as lines of a requirements.txt. `pins` are those of its lock. Raises ConfigError."""
    locked = {canonicalize_name(name): version for name, version in (pin.split("==") for pin in pins)}
    for name, given in packages.items():
        for choice in given if isinstance(given, list) else [given]:
            dependency = {"version": choice} if isinstance(choice, str) else choice
            if not dependency.get("optional"):
                yield _poetry_line(name, dependency, locked.get(canonicalize_name(name), ""))


def _poetry_line(name: str, dependency: Json, locked: str) -> str:
    line = name
    if extras := dependency.get("extras"):
        line += f"[{','.join(extras)}]"
    if "git" in dependency:
        revision = dependency.get("rev") or dependency.get("tag") or dependency.get("branch") or "HEAD"
        line += f" @ git+{dependency['git']}@{revision}"
        if "subdirectory" in dependency:
            line += f"#subdirectory={dependency['subdirectory']}"
    elif dependency.get("url"):
        line += f" @ {dependency['url']}"
    elif "path" in dependency:
        line += f" @ {posixpath.join('.', dependency['path'])}"
    else:
        line += _best_range(dependency.get("version", ""), locked)
    markers = []
    if dependency.get("python") and (marker := _python_marker(dependency["python"])):
        markers.append(f"({marker})")
    if "platform" in dependency:
        markers.append(f"sys_platform == '{dependency['platform']}'")
    if "markers" in dependency:
        markers.append(f"({dependency['markers']})")
    return f"{line} ; {' and '.join(markers)}" if markers else line


def _best_range(text: str, locked: str) -> str:
    """Returns the alternative that has the locked version, or else the highest. pip's notation has no "or"."""
    ranges = poetry_ranges(text)
    for versions in ranges:
        if locked and SpecifierSet(versions).contains(locked, prereleases=True):
            return versions
    return ranges[-1]


def poetry_ranges(text: str) -> list[str]:
    """Returns the alternatives of a range in pip's notation, the lowest first. Raises ConfigError."""
    # `poetry add` writes ^2.0.1+cu118, but pip takes such a build only in an exact version.
    text = re.sub(r"([<>^~]=? *[\w.]+)\+[\w.]+", r"\1", text.strip(", "))
    text = re.sub(r"(?<=[\w*]) +(?=[<>=!~^])", ",", text)
    with suppress(InvalidSpecifier):
        SpecifierSet(text)
        return [text.replace(" ", "")]
    constraint = _parse(text)
    if constraint.is_any():
        return [""]
    ranges = [str(part) for part in constraint.flatten()]
    if len(ranges) > 1 and "," in text and "|" not in text:
        # Only `!=` has split it, which pip knows too.
        return [",".join(poetry_ranges(part)[-1] for part in text.split(","))]
    return [f"=={versions}" if versions[0].isdigit() else versions for versions in ranges]


def _python_marker(text: str) -> str:
    from poetry.core.packages.utils.utils import create_nested_marker

    return create_nested_marker("python_version", _parse(text))


def _parse(text: str) -> VersionConstraint:
    # Most projects do not need this.
    from poetry.core.constraints.version import parse_constraint

    with suppress(ValueError):
        constraint = parse_constraint(text.strip())
        if not constraint.is_empty():
            return constraint
    remedy = "Correct it in pyproject.toml or pixi.toml, for example to `>=1.2,<2`."
    raise ConfigError(f"No version can match `{text}` in the project's dependencies", remedy=remedy)
