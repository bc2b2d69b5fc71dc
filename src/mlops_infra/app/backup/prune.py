"""`backup prune`: removes what retention does not keep, here and at every copy destination."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from mlops_infra.app.backup.bundle import BundleError, identity_of, opened, verify
from mlops_infra.app.backup.chosen import identities_of
from mlops_infra.app.backup.copies import CopyStore, open_copy_store
from mlops_infra.app.backup.retention import Expired, RetentionRule
from mlops_infra.app.backup.store import CA_DIGITS, OBJECTS, Stored, bundles, directory_of, remove, staged, stored_of
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.context import SiteContext
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.transport import Transport

__all__ = ["HERE", "Prune", "Pruned", "Pruning", "Retention", "plan_pruning", "prune"]

HERE = "here"
_LARGEST_MANIFEST = 64 << 20


@dataclass(frozen=True, slots=True)
class Pruning:
    """What is removed from one place, and how many files stay. `problem`: it could not be read or pruned.

    `notes`: why files stay that one would expect to go.
    """

    place: str
    removed: tuple[Stored, ...] = ()
    kept: int = 0
    problem: InfraError | None = None
    notes: tuple[str, ...] = ()


def plan_pruning(
    context: SiteContext, transport: Transport, identities: Sequence[Any], *, now: datetime | None = None
) -> tuple[Stored, tuple[Pruning, ...]]:
    """The newest bundle that verifies, and what would be removed. Saved objects are counted separately.

    Raises BundleError where no bundle here verifies: then nothing may be removed.
    """
    directory, name = directory_of(context.cluster, context.site), context.cluster.name
    found: Sequence[Stored] = bundles(directory, name)
    good, ca = _good(found, context, identities)
    rule = RetentionRule(name, ca, context.cluster.backup, now or datetime.now(UTC), is_confirmed=True)
    found = [_with_ca(one, one.path, identities) for one in found]
    objects = [_with_ca(one, one.path, identities) for one in bundles(directory, name, OBJECTS)]
    planned = [_pruning(HERE, len(found) + len(objects), rule.expired(found, good.path.name), rule.expired(objects))]
    for place in context.cluster.backup.copies:
        try:
            store = open_copy_store(place, context, transport)
            names = store.names()
            listed = (one for file, size in names if (one := stored_of(Path(file), size)) and one.cluster == name)
            there = [one if one.ca else _fetched_ca(one, store, directory, identities) for one in listed]
            planned.append(_pruning(place.name, len(names), rule.expired(there, good.path.name)))
        except InfraError as error:
            planned.append(Pruning(place.name, problem=error))
    return good, tuple(planned)


def _with_ca(one: Stored, file: Path, identities: Sequence[Any]) -> Stored:
    """With the CA of its manifest, where the name is an older one without it. `file` has its content."""
    if one.ca:
        return one
    with suppress(BundleError, ValueError, LookupError, TypeError):
        with opened(file, identities, whole=False) as tar:
            # Bundles and files of objects both begin with their manifest.
            first = tar.next()
            content = first and first.size < _LARGEST_MANIFEST and tar.extractfile(first)
            cluster = json.load(content)["cluster"] if content else {}
        return replace(one, ca=cluster["ca_sha256"][:CA_DIGITS])
    return one


def _fetched_ca(one: Stored, store: CopyStore, directory: Path, identities: Sequence[Any]) -> Stored:
    """The name alone proves nothing: another platform with the same name may use this destination."""
    with suppress(InfraError), staged(directory) as file:
        store.get(one.path.name, file)
        return _with_ca(one, file, identities)
    return one


def _pruning(place: str, files: int, *parts: Expired) -> Pruning:
    removed = tuple(one for part in parts for one in part.removable)
    notes = [f"nothing is removed: {part.refused}; check the clocks" for part in parts if part.refused]
    if unmarked := [one.path.name for part in parts for one in part.unmarked]:
        notes.append(
            f"{len(unmarked)} files of older versions do not name their CA, cannot be opened, and stay; the oldest is "
            f"{min(unmarked)}. Name their key with --key, or remove them by hand."
        )
    return Pruning(place, removed, files - len(removed), notes=tuple(notes))


def _good(found: Sequence[Stored], context: SiteContext, identities: Sequence[Any]) -> tuple[Stored, str]:
    """The newest bundle that verifies, and the sha256 of its CA."""
    last: BundleError | None = None
    for one in found:
        try:
            manifest = verify(one.path, identities, identity_of(context.cluster, context.site))
        except BundleError as error:
            last = last or error
            continue
        return one, manifest.cluster.ca_sha256 or ""
    raise BundleError(
        "nothing is removed: no bundle here can be verified" if found else "there is no bundle here",
        details=last.brief if last else "",
        cause="Older bundles are removed only if a newer one was verified.",
        remedy="mlops-infra backup etcd",
    )


def prune(context: SiteContext, transport: Transport, planned: Sequence[Pruning]) -> tuple[Pruning, ...]:
    """Removes what was planned, at each place also if another one fails."""
    places = {place.name: place for place in context.cluster.backup.copies}
    done = []
    for one in planned:
        try:
            if one.place == HERE:
                left = {s.path for s in one.removed} - set(remove(one.removed))
                if left:
                    raise InfraError(f"{len(left)} files here could not be removed", details=", ".join(map(str, left)))
            elif one.removed:
                store: CopyStore = open_copy_store(places[one.place], context, transport)
                store.remove([s.path.name for s in one.removed])
            done.append(one)
        except InfraError as error:
            done.append(Pruning(one.place, (), one.kept + len(one.removed), error))
    return tuple(done)


@dataclass(frozen=True, slots=True)
class Retention:
    """What would be removed at each place. `good`: the newest bundle that verifies; it stays everywhere."""

    good: Stored
    places: tuple[Pruning, ...]

    @property
    def removes(self) -> bool:
        return any(one.removed for one in self.places)


@dataclass(frozen=True, slots=True)
class Pruned:
    """What was removed at each place."""

    planned: Retention
    places: tuple[Pruning, ...]

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.PARTLY if any(one.problem for one in self.places) else ExitCode.DONE


@dataclass(frozen=True, slots=True)
class Prune(PlatformChange[Retention, Pruned]):
    """The change of `backup prune`. `keys`: private keys that open bundles."""

    keys: Sequence[Path] = ()
    question: str = "Remove them?"

    def plan(self, platform: Platform) -> Retention:
        """Raises BundleError where no bundle verifies: then nothing may be removed."""
        keys = identities_of(platform.context, self.keys)
        return Retention(*plan_pruning(platform.context, platform.transport, keys))

    def is_needed(self, planned: Retention) -> bool:
        return planned.removes

    def apply(self, platform: Platform, person: Person, planned: Retention) -> Pruned:
        del person
        if not planned.removes:
            return Pruned(planned, planned.places)
        done = prune(platform.context, platform.transport, [one for one in planned.places if one.problem is None])
        return Pruned(planned, (*done, *(one for one in planned.places if one.problem is not None)))
