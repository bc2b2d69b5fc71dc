"""`backup put-back`: saved objects replace what is in the cluster now."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from mlops_infra.app.access.listing import LABEL, LOGINS
from mlops_infra.app.access.revocations import read_revocations
from mlops_infra.app.backup.chosen import identities_of, objects_named
from mlops_infra.app.backup.object_files import SavedObject
from mlops_infra.app.backup.resources import Difference, Selection, differences, fetch, put_back, read_objects
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform
from mlops_infra.errors import ExitCode, UsageError
from mlops_infra.kube.objects import Object
from mlops_infra.pod.contract import keys as endpoint_keys
from mlops_infra.pod.contract.endpoints import ENDPOINT

__all__ = ["ObjectChanges", "PutBack", "PutBackResult"]


@dataclass(frozen=True, slots=True)
class ObjectChanges:
    """What differs from the saved objects that were chosen; `chosen`: how many these are.

    `withheld`: those of grants whose revocation may be noted at the `silent` destinations.
    """

    differences: tuple[Difference, ...]
    chosen: int
    withheld: tuple[Difference, ...] = ()
    silent: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PutBackResult:
    """`left`: what still differs."""

    changes: ObjectChanges
    left: tuple[Difference, ...] = ()

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.CHANGES if self.left else ExitCode.DONE


@dataclass(frozen=True, slots=True)
class PutBack(PlatformChange[ObjectChanges, PutBackResult]):
    """`file`: a file of `backup resources`, or `last`. `any_cluster`: it may be of another cluster."""

    file: str
    wanted: Selection
    keys: Sequence[Path] = ()
    any_cluster: bool = False
    question: str = "Continue?"

    def plan(self, platform: Platform) -> ObjectChanges:
        context = platform.context
        path = objects_named(context, self.file)
        saved = read_objects(path, identities_of(context, self.keys), None if self.any_cluster else context)
        chosen = [one for one in saved if self.wanted.takes(one)]
        if not chosen:
            raise UsageError(
                f"no object in {path} matches", remedy="`mlops-infra backup put-back --all` shows all that differs."
            )
        needs_notes = any(_grants_of(one) or _has_endpoint_keys(one) for one in chosen)
        revoked, silent = read_revocations(platform) if needs_notes else (frozenset(), ())
        chosen = [saved_object for saved_object in chosen if not _grants_of(saved_object) & revoked]
        present = fetch(context, platform.transport)[2].objects
        chosen = [_without_withdrawn_keys(one, present, revoked) for one in chosen]
        found = differences([one for one in chosen if not (silent and _grants_of(one))], present)
        withheld = differences([one for one in chosen if silent and _grants_of(one)], present)
        return ObjectChanges(tuple(found), len(chosen), tuple(withheld), silent)

    def is_needed(self, planned: ObjectChanges) -> bool:
        return bool(planned.differences)

    def accepts_stale_file(self, platform: Platform, planned: ObjectChanges) -> bool:
        """It takes only the addresses of the masters from cluster.yaml."""
        del platform, planned
        return True

    def apply(self, platform: Platform, person: Person, planned: ObjectChanges) -> PutBackResult:
        if not planned.differences:
            return PutBackResult(planned, planned.withheld)
        left = put_back(platform.context, platform.transport, planned.differences, person.note)
        return PutBackResult(planned, (*left, *planned.withheld))


def _grants_of(saved: SavedObject) -> set[str]:
    """Returns the id of the grant to which a binding or a login belongs; nothing for other objects."""
    labels = Object(saved.content).labels
    return {labels[name] for name in (LABEL, *(addon.login_label for addon in LOGINS)) if name in labels}


def _has_endpoint_keys(saved: SavedObject) -> bool:
    reference = saved.reference
    return (
        reference.kind == "Secret" and reference.name.startswith("serve-") and ENDPOINT in Object(saved.content).labels
    )


def _without_withdrawn_keys(saved: SavedObject, present: Iterable[SavedObject], noted: Collection[str]) -> SavedObject:
    """Returns an endpoint's Secret without the keys that were withdrawn since, and any other object as it is."""
    if not _has_endpoint_keys(saved):
        return saved
    live: Mapping[str, Any] = next(
        (one.content for one in present if one.reference == saved.reference), {"metadata": {}}
    )
    recorded = endpoint_keys.withdrawn_ids(Object(live).annotations)
    withdrawn = {*noted, *recorded}
    data = {entry: key for entry, key in saved.content["data"].items() if endpoint_keys.key_id(key) not in withdrawn}
    if endpoint_keys.DEFAULT_ENTRY not in data:
        # An endpoint always has a default key.
        new_key = endpoint_keys.new_encoded_key()
        data[endpoint_keys.DEFAULT_ENTRY] = live.get("data", {}).get(endpoint_keys.DEFAULT_ENTRY, new_key)
    metadata = dict(saved.content["metadata"])
    if recorded:
        metadata["annotations"] = {**Object(saved.content).annotations, endpoint_keys.WITHDRAWN: " ".join(recorded)}
    return replace(saved, content={**saved.content, "metadata": metadata, "data": data})
