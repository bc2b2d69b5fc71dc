"""The manifest of a host: what mlops-infra manages there (/var/lib/mlops-infra/manifest.json)."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass

from mlops_infra import __version__
from mlops_infra.core import Change, Facts, Kind, PutFile, Resource
from mlops_infra.resources import LeftAlone
from mlops_infra.resources.removals import MANIFEST, Removals, files_of, files_written, parts_of

__all__ = ["Manifest", "manifest_change", "read_manifest"]


_NOT_OWNED = ("pending-handlers", "removals")


@dataclass(frozen=True, slots=True)
class Manifest:
    """`owned` are resource ids, those of earlier runs too. The files for `Removals` are read by `files_of`."""

    owned: frozenset[str] = frozenset()
    tool: str = ""
    last_run: str = ""
    cluster: str = ""


def read_manifest(facts: Facts) -> Manifest | None:
    """The manifest as it was observed; None where it is absent or malformed."""
    text = facts.value(MANIFEST)
    if text is None:
        return None
    try:
        found = json.loads(text)
        return Manifest(frozenset(map(str, found["owned"])), found["tool"], found["last_run"], found["cluster"])
    except ValueError, KeyError, TypeError, RecursionError:
        return None


def manifest_change(facts: Facts, resources: Iterable[Resource], *, run_id: str, cluster: str) -> Change:
    """The last action of a batch: records what the host has when the batch has ended, and what it had before.

    `resources` are those of the host that hold, or that the batch makes hold. What is left alone is not ours.
    """
    resources = tuple(r for r in resources if not _is_left_alone(r, facts))
    before = read_manifest(facts)
    files = dict(files_of(facts))
    for resource in resources:
        if isinstance(resource, Removals):
            files = {path: sha256 for path, sha256 in files.items() if path not in resource.paths(facts)}
    for resource in resources:
        files |= files_written(resource)
    ids = {r.id for r in resources if not r.id.startswith(_NOT_OWNED)} | (before.owned if before else frozenset())
    manifest = {
        "cluster": cluster,
        "last_run": run_id,
        "tool": __version__,
        "owned": sorted(ids),
        "files": dict(sorted(files.items())),
    }
    content = (json.dumps(manifest, indent=1) + "\n").encode()
    return Change(
        resource=f"file:{MANIFEST.path}",
        title="manifest of managed files",
        kind=Kind.UPDATE,
        reason="a batch was applied",
        actions=(PutFile(MANIFEST.path, content, mode=0o600),),
    )


def _is_left_alone(resource: Resource, facts: Facts) -> bool:
    return any(isinstance(part, LeftAlone) and part.applies(facts) for part in parts_of(resource))
