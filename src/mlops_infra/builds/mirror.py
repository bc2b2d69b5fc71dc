"""Builds a mirror from the public sites, or from source if this machine cannot reach them."""

from __future__ import annotations

import hashlib
from functools import partial
from pathlib import Path
from typing import Literal

import httpx

from mlops_infra.builds.prebuilt import buildable
from mlops_infra.builds.recipes.workbench import uv_images
from mlops_infra.builds.source import fill_from_source
from mlops_infra.common.tls import client_context
from mlops_infra.core import Emit
from mlops_infra.mirror.build import MirrorFacts, Origin, facts_of, fill_mirror
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.progress import Say, say_through
from mlops_infra.mirror.upstream import fill_from_upstream
from mlops_infra.mirror.versions import MirrorPlan

__all__ = ["Source", "build_mirror", "ensure_built", "usable_source"]

Source = Literal["auto", "source", "upstream"]

PROBE_URL = "https://registry.k8s.io/v2/"
PROBE_SECONDS = 3.0


def usable_source(probe: str = PROBE_URL, deadline: float = PROBE_SECONDS) -> Literal["source", "upstream"]:
    """ "upstream" if the registry of Kubernetes is reachable from here, else "source"."""
    try:
        reply = httpx.head(probe, timeout=deadline, verify=client_context(), follow_redirects=True)
    except httpx.HTTPError, httpx.InvalidURL, ValueError:
        return "source"
    # A registry responds with 401 without a token; a proxy that denies access with 403 or 407.
    return "upstream" if reply.is_success or reply.status_code == 401 else "source"


def ensure_built(
    directory: Path,
    emit: Emit | None = None,
    source: Source = "auto",
    plan: MirrorPlan | None = None,
    *,
    keeps_others: bool = True,
) -> MirrorFacts:
    """A mirror with at least the contents of the plan. It is built if necessary; else this takes milliseconds.

    `keeps_others`: the components that the mirror has already are built too, in the versions of this plan.
    """
    layout = MirrorLayout(directory)
    plan = plan or MirrorPlan()
    if _holds(layout, plan, source):
        return facts_of(directory)
    if keeps_others:
        there = {name for held in layout.note().get("held", ()) for name in held["components"]}
        plan = plan.with_components(*there)
    return build_mirror(directory, emit, source, plan)


def build_mirror(
    directory: Path,
    emit: Emit | None = None,
    source: Source = "auto",
    plan: MirrorPlan | None = None,
    homes: Homes | None = None,
) -> MirrorFacts:
    """Builds the mirror from this source. `homes` has other URLs for the public sites."""
    say, plan = say_through(emit), plan or MirrorPlan()
    if source == "auto":
        source = usable_source()
        reach = "reachable" if source == "upstream" else f"not reachable within {PROBE_SECONDS:.0f} s"
        say(f"the public registries are {reach}: building the mirror from {source}")
    if source == "upstream":
        return fill_mirror(directory, plan, Origin(source, partial(_copy_upstream, homes=homes), _made_by()), say)
    return fill_mirror(directory, buildable(plan), Origin(source, fill_from_source, _made_by()), say)


def _copy_upstream(layout: MirrorLayout, plan: MirrorPlan, say: Say, homes: Homes | None) -> tuple[str, ...]:
    """Fills the mirror from the public sites, and removes the stand-ins for uv's images that it has not replaced."""
    images = fill_from_upstream(layout, plan, say, homes)
    if layout.note().get("source") == "source":
        # `mirror add --image` would take them for the official images, and copy nothing.
        for reference in set(uv_images(plan.versions).values()) - set(images):
            layout.registry.untag(reference)
    return images


def _holds(layout: MirrorLayout, plan: MirrorPlan, source: Source) -> bool:
    note = layout.note()
    if note.get("made_by") != _made_by() or source not in ("auto", note.get("source")):
        return False
    if note["source"] == "source":
        plan = buildable(plan)
    held = next((one for one in note.get("held", ()) if plan.is_within(one)), None)
    return (
        held is not None
        and layout.key_file.exists()
        and set(held["images"]) <= set(layout.registry.references())
        and all(layout.repository(name).has("kubelet", "haproxy") for name in plan.codenames if plan.has_packages)
    )


def _made_by() -> str:
    """The digest of the code that fills mirrors: after a change the mirror is built again, mostly from the cache."""
    digest, builds = hashlib.sha256(), Path(__file__).parent
    # These do not affect the contents of a mirror.
    ignored = {
        "httpd.py",
        "server.py",
        "__init__.py",
        "progress.py",
        "wheels.py",
        "models.py",
        "hub.py",
        "download.py",
        "retries.py",
    }
    source = builds.parent
    for file in sorted((*builds.rglob("*"), *source.glob("mirror/*"), *source.glob("addons/*/release.toml"))):
        if file.is_file() and file.name not in ignored and file.parent.name != "__pycache__":
            digest.update(file.name.encode() + file.read_bytes())
    return digest.hexdigest()
