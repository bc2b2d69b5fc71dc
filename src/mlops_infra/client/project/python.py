"""The version of Python for a project."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import date

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from mlops_infra.client.project.decoding import decode_leniently
from mlops_infra.client.project.files import upwards
from mlops_infra.client.project.sources import Source
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.wheels import PYTHONS, Index, NoAnswerError, Pin, pins_in_lock
from mlops_infra.common.text import some_of
from mlops_infra.errors import ConfigError

DEFAULT = PYTHONS[0]
WITH_IMAGE = ("3.10", "3.11", "3.12", "3.13", "3.14")
"""The versions for which uv has an image that can run our agent. Any other comes from conda-forge."""
_OLDEST = 8
"""uv supports no earlier Python."""


def python_named(text: str, where: str) -> str:
    """Returns the minor version in a text such as `3.12.4`. Raises ConfigError if it cannot be had."""
    found = re.match(r"3\.(\d\d?)(?!\d)", text)
    if not found or int(found[1]) < _OLDEST:
        remedy = f"Use 3.{_OLDEST} or a later one with --python, or another image with --image."
        raise ConfigError(f"{where} asks for Python {text.strip()[:40]}", remedy=remedy)
    return found[0]


def choose_python(tree: Tree, source: Source, index: Index, say: Callable[[str], None]) -> str:
    """Returns the minor version, or nothing if any will do. Says why, unless it is the default. Raises ConfigError."""
    if named := _in_python_version(tree):
        python, why = python_named(named, "The project"), ".python-version names it"
    elif source.needs.as_of:
        python = _of_its_time(source, index, say)
        why = f"it fits the packages of {source.needs.as_of}"
    else:
        allowed = _allowed_by(source.python_range)
        pins = _pins_of(source, index, allowed[0], say) if len(allowed) > 1 else []
        python = min(allowed, key=lambda python: _cost(python, pins))
        why = f"the project requires {source.python_range}"
        if python != allowed[0]:
            gained = [pin.text for pin in _lacking(allowed[0], pins) if python in pin.pythons]
            why = f"{allowed[0]} has no wheels of {some_of(gained, 3)}"
        elif not source.python_range:
            return ""
    if python != DEFAULT:
        say(f"using Python {python}, because {why}")
    return python


def usual_python(day: str) -> str:
    """Returns the newest version that was a year old on this day, so that packages had wheels for it."""
    then = date.fromisoformat(day)
    # Python 3.8 came out in October 2019, and another has followed each October.
    minor = then.year - (2012 if then.month >= 10 else 2013)
    return f"3.{min(max(minor, _OLDEST), int(DEFAULT[2:]))}"


def _of_its_time(source: Source, index: Index, say: Callable[[str], None]) -> str:
    """Returns the version nearest to the usual one for which the pins have wheels."""
    usual = int(usual_python(source.needs.as_of)[2:])
    allowed = sorted(
        _allowed_by(source.python_range), key=lambda python: (abs(int(python[2:]) - usual), int(python[2:]))
    )
    pins = _pins_of(source, index, allowed[0], say) if len(allowed) > 1 else []
    if allowed[0] not in WITH_IMAGE and not _lacking(allowed[0], pins):
        return allowed[0]
    return min(allowed, key=lambda python: _cost(python, pins))


def _in_python_version(tree: Tree) -> str:
    for folder in upwards(tree.folder):
        # It is often ignored by git, and pyenv may have the name of an environment in it.
        path = tree.root / folder / ".python-version"
        text = decode_leniently(path.read_bytes()) if path.is_file() else ""
        if found := re.search(r"(?m)^(?:[ \t]*(?:c?python[-@]?)?|[^#\n]*?(?<![\d.])(?=3\.1\d))([23]\.\d+)", text):
            return found[1]
    return ""


def _allowed_by(required: str) -> list[str]:
    try:
        ranges = [SpecifierSet(alternative) for alternative in required.split("||")]
    except (InvalidSpecifier, AttributeError):
        raise ConfigError(f"`requires-python` is not a version range: {required}") from None

    def is_allowed(minor: str) -> bool:
        return any(f"{minor}.{patch}" in allowed for allowed in ranges for patch in range(40))

    later = [f"3.{minor}" for minor in range(16, 30)]
    return (
        list(filter(is_allowed, PYTHONS))
        or list(filter(is_allowed, later))[:1]
        or [python_named(required, "The project")]
    )


def _pins_of(source: Source, index: Index, preferred: str, say: Callable[[str], None]) -> list[Pin]:
    if source.lock:
        return pins_in_lock(source.lock)
    try:
        return index.pins([*source.lines, *source.needs.packages])
    except NoAnswerError as error:
        say(
            f"using Python {preferred}: the package index cannot be asked which one has wheels ({error}). See --python."
        )
        return []


def _lacking(python: str, pins: Sequence[Pin]) -> list[Pin]:
    """Returns the pins without a wheel. Those that cannot be built either come first."""
    return sorted((pin for pin in pins if python not in pin.pythons), key=lambda pin: pin.has_source)


def _cost(python: str, pins: Sequence[Pin]) -> int:
    """Returns how badly a version fits. One package that can be compiled is no reason to need conda-forge."""
    cost = sum(1 if pin.has_source else 100 for pin in _lacking(python, pins))
    return cost if python in WITH_IMAGE else cost + 1
