"""Builds a mirror from the public sites, or from source if this machine cannot reach them."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path
from typing import Literal

from mlops_infra.core import Emit
from mlops_infra.lab.mirror.apt_repository import check_repository
from mlops_infra.lab.mirror.homes import Homes
from mlops_infra.lab.mirror.layout import MirrorLayout
from mlops_infra.lab.mirror.progress import MirrorError, say_through
from mlops_infra.lab.mirror.source import fill_from_source
from mlops_infra.lab.mirror.upstream import fill_from_upstream
from mlops_infra.lab.mirror.versions import MirrorPlan

__all__ = ["MirrorFacts", "Source", "build_mirror", "ensure_built", "facts_of", "usable_source"]

Source = Literal["auto", "source", "upstream"]

PROBE_URL = "https://registry.k8s.io/v2/"
PROBE_SECONDS = 3.0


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


def usable_source(probe: str = PROBE_URL, deadline: float = PROBE_SECONDS) -> Literal["source", "upstream"]:
    """ "upstream" if the registry of Kubernetes is reachable from here, else "source"."""
    request = urllib.request.Request(probe, method="HEAD")  # noqa: S310  (a constant https URL)
    try:
        with urllib.request.urlopen(request, timeout=deadline):  # noqa: S310
            return "upstream"
    except urllib.error.HTTPError as error:
        with error:
            # A registry responds with 401 without a token; a proxy that denies access with 403 or 407.
            return "upstream" if error.code == 401 else "source"
    except (OSError, ValueError):
        return "source"


def ensure_built(
    directory: Path, emit: Emit | None = None, source: Source = "auto", plan: MirrorPlan | None = None
) -> MirrorFacts:
    """A mirror with at least the contents of the plan. It is built if necessary; else this takes milliseconds."""
    layout = MirrorLayout(directory)
    plan = plan or MirrorPlan()
    if _holds(layout, plan, source):
        return facts_of(directory)
    # Keep components that the user added: the lab needs only the minimum.
    there = {name for held in layout.note().get("held", ()) for name in held["components"]}
    return build_mirror(directory, emit, source, plan.with_components(*there))


def build_mirror(
    directory: Path,
    emit: Emit | None = None,
    source: Source = "auto",
    plan: MirrorPlan | None = None,
    homes: Homes | None = None,
) -> MirrorFacts:
    """Builds the mirror, and continues an interrupted build. A second build of the same directory waits.

    `homes` has other URLs for the public sites."""
    say = say_through(emit)
    plan = plan or MirrorPlan()
    layout = MirrorLayout(directory)
    directory.mkdir(parents=True, exist_ok=True)
    with _locked(directory):
        chosen = source
        if source == "auto":
            chosen = usable_source()
            reach = "reachable" if chosen == "upstream" else f"not reachable within {PROBE_SECONDS:.0f} s"
            say(f"the public registries are {reach}: building the mirror from {chosen}")
        began = time.monotonic()
        if chosen == "upstream":
            images = fill_from_upstream(layout, plan, say, homes)
        else:
            layout.digests_file.unlink(missing_ok=True)  # images built from source have other digests
            plan = plan.from_source()
            images = fill_from_source(layout, plan, say)
        for codename in plan.codenames:
            check_repository(layout.repository(codename).directory)
        fingerprint = layout.signing_key.ensure()
        layout.write_note(_note(layout, plan, images, chosen, fingerprint))
        say(f"mirror ready in {directory} after {time.monotonic() - began:.0f} s")
    return facts_of(directory)


def facts_of(directory: Path) -> MirrorFacts:
    """The facts of a complete mirror. Raises MirrorError if there is none."""
    layout = MirrorLayout(directory)
    note = layout.note()
    if not note:
        raise MirrorError(f"no complete mirror in {directory}", remedy="mlops-infra mirror build")
    return MirrorFacts(
        directory=directory,
        source=note["source"],
        fingerprint=note["fingerprint"],
        key_file=layout.key_file,
        images=layout.registry.references(),
        codenames=tuple(note["codenames"]),
        packages={name: layout.repository(name).packages() for name in note["codenames"]},
        files=tuple(sorted(str(path.relative_to(layout.files)) for path in layout.files.rglob("*") if path.is_file())),
    )


def _note(
    layout: MirrorLayout, plan: MirrorPlan, images: tuple[str, ...], source: str, fingerprint: str
) -> dict[str, object]:
    """The contents of mirror.json: this plan, and earlier plans that were built in the same way."""
    before, made_by = layout.note(), _made_by()
    alike = before.get("made_by") == made_by and before.get("source") == source
    held = [one for one in before.get("held", ()) if alike and one["versions"] != plan.describe()["versions"]]
    return {
        "source": source,
        "fingerprint": fingerprint,
        "made_by": made_by,
        "codenames": list(plan.codenames),
        "held": [*held, {**plan.describe(), "images": list(images)}],
    }


def _holds(layout: MirrorLayout, plan: MirrorPlan, source: Source) -> bool:
    note = layout.note()
    if note.get("made_by") != _made_by() or source not in ("auto", note.get("source")):
        return False
    if note["source"] == "source":
        plan = plan.from_source()
    held = next((one for one in note.get("held", ()) if plan.is_within(one)), None)
    return (
        held is not None
        and layout.key_file.exists()
        and set(held["images"]) <= set(layout.registry.references())
        and all(layout.repository(name).has("kubelet", "haproxy") for name in plan.codenames if plan.has_packages)
    )


def _made_by() -> str:
    """The digest of the source code of this package: after a change the mirror is built again, mostly from the
    cache."""
    digest = hashlib.sha256()
    home = files("mlops_infra.lab.mirror")
    for folder in (home, home.joinpath("recipes"), home.joinpath("stand_ins"), home.joinpath("stand_ins", "lua")):
        for entry in sorted(folder.iterdir(), key=lambda one: one.name):
            # These modules do not affect the contents of a mirror.
            if entry.is_file() and entry.name not in {"httpd.py", "server.py", "__init__.py", "progress.py"}:
                digest.update(entry.name.encode() + entry.read_bytes())
    return digest.hexdigest()


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    with (directory / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
