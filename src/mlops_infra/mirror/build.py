"""Fills a mirror, and describes a complete one."""

from __future__ import annotations

import contextlib
import fcntl
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.mirror.apt_repository import check_repository
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.progress import BUILD_AGAIN, MirrorError, Say
from mlops_infra.mirror.versions import MirrorPlan

__all__ = ["MirrorFacts", "Origin", "facts_of", "fill_mirror"]


@dataclass(frozen=True, slots=True)
class MirrorFacts:
    """A complete mirror. `key_file` has the public key of its apt repositories, with this `fingerprint`."""

    directory: Path
    source: str
    fingerprint: str
    key_file: Path
    images: tuple[str, ...]
    codenames: tuple[str, ...]
    packages: dict[str, tuple[str, ...]]
    """File names by codename."""
    files: tuple[str, ...]
    python: tuple[str, ...] = ()
    """File names of wheels and sdists."""
    models: tuple[str, ...] = ()
    conda: tuple[str, ...] = ()
    """File names of conda's packages."""


@dataclass(frozen=True, slots=True)
class Origin:
    """Where the contents of a mirror come from. `fill` writes them, and returns the images.

    `name` and `made_by` are noted in mirror.json. Earlier contents stay listed there only while both are the same.
    """

    name: str
    fill: Callable[[MirrorLayout, MirrorPlan, Say], tuple[str, ...]]
    made_by: str


def fill_mirror(directory: Path, plan: MirrorPlan, origin: Origin, say: Say) -> MirrorFacts:
    """Fills the mirror, and continues an interrupted build. A second build of the same directory waits."""
    layout = MirrorLayout(directory)
    directory.mkdir(parents=True, exist_ok=True)
    with _locked(directory):
        began = time.monotonic()
        with say.working():
            images = origin.fill(layout, plan, say)
        for codename in plan.codenames:
            check_repository(layout.repository(codename).directory)
        layout.write_note(_note(layout, plan, images, origin))
        say(f"mirror ready in {directory} after {time.monotonic() - began:.0f} s")
    return facts_of(directory)


def facts_of(directory: Path) -> MirrorFacts:
    """The facts of a complete mirror. Raises MirrorError if there is none."""
    layout = MirrorLayout(directory)
    note = layout.note()
    if not note:
        raise MirrorError(f"no complete mirror in {directory}", remedy=BUILD_AGAIN)
    return MirrorFacts(
        directory=directory,
        source=note["source"],
        fingerprint=note["fingerprint"],
        key_file=layout.key_file,
        images=layout.registry.references(),
        codenames=tuple(note["codenames"]),
        packages={name: layout.repository(name).packages() for name in note["codenames"]},
        files=tuple(sorted(str(path.relative_to(layout.files)) for path in layout.files.rglob("*") if path.is_file())),
        python=layout.python_files(),
        models=layout.models(),
        conda=layout.conda_files(),
    )


def _note(layout: MirrorLayout, plan: MirrorPlan, images: tuple[str, ...], origin: Origin) -> dict[str, object]:
    """The contents of mirror.json: all releases in the directory, this plan, and earlier plans that were built in the
    same way."""
    before, source, made_by = layout.note(), origin.name, origin.made_by
    alike = before.get("made_by") == made_by and before.get("source") == source
    held = [one for one in before.get("held", ()) if alike and not plan.includes(one)]
    signed = [name for name in before.get("codenames", ()) if layout.repository(name).has()]
    return {
        "source": source,
        "fingerprint": layout.signing_key.ensure(),
        "made_by": made_by,
        "codenames": list(dict.fromkeys((*signed, *plan.codenames))),
        "held": [*held, {**plan.describe(), "images": list(images)}],
    }


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    with (directory / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
