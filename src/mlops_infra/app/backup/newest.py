"""Finds a bundle wherever it is: on the workstation, on a master, or at a copy destination."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from mlops_infra.app.backup.bundle import BundleError, identity_of, read_manifest
from mlops_infra.app.backup.copies import CopyStore, MasterStore, bundles_at, download, open_copy_store
from mlops_infra.app.backup.store import CA_DIGITS, Stored, bundles, directory_of
from mlops_infra.app.site.context import SiteContext
from mlops_infra.engine.connect import in_threads
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.model.sections.backup import CopyDestination
from mlops_infra.transport import Transport

__all__ = ["FoundBundle", "bundle_to_drill", "bundle_to_restore"]

_WORKSTATION = "this workstation"
_CLOCK_TOLERANCE = timedelta(hours=1)


@dataclass(frozen=True, slots=True)
class FoundBundle:
    """A bundle's file on the workstation. `place` is where it was fetched from, and empty if it was here already."""

    path: Path
    place: str = ""


@dataclass(frozen=True, slots=True)
class _Copy:
    """A bundle at one place. `store` is None on the workstation."""

    bundle: Stored
    store: CopyStore | None = None

    @property
    def name(self) -> str:
        return self.bundle.path.name

    @property
    def place(self) -> str:
        return self.store.name if self.store else _WORKSTATION

    @property
    def text(self) -> str:
        return f"{self.name}  ({self.place})"


@dataclass(frozen=True, slots=True)
class _Survey:
    """All bundles of a cluster, the newest first, and the errors of the places that could not be read."""

    copies: Sequence[_Copy]
    unread: Mapping[str, InfraError]

    @property
    def problems(self) -> list[str]:
        return [f"{place}: {error.brief}\n{error.details}".strip() for place, error in self.unread.items()]


def bundle_to_restore(context: SiteContext, transport: Transport, name: str, keys: Sequence[Any]) -> FoundBundle:
    """Returns the bundle with this path or name, or the newest one for `last`. It is fetched unless it is here.

    Raises InfraError if `last` would be a guess.
    """
    if name != "last":
        return _named(context, transport, name, keys)
    survey = _survey(context, transport, keys)
    _refuse_unread(context, survey)
    _refuse_several_platforms(survey.copies)
    _refuse_future(survey.copies)
    return _fetch_newest(context, survey.copies, keys)


def bundle_to_drill(
    context: SiteContext, transport: Transport, name: str, keys: Sequence[Any], note: Callable[[str], None]
) -> FoundBundle:
    """Like `bundle_to_restore`, but `last` is the newest readable bundle of the running platform.

    A drill changes nothing, so `note` only gets a line for each place that cannot be read.
    """
    if name != "last":
        return _named(context, transport, name, keys)
    survey = _survey(context, transport, keys)
    for place, error in survey.unread.items():
        note(f"{place} cannot be read, and may have a newer backup: {error.brief}")
    running_ca = identity_of(context.cluster, context.site).ca_sha256
    own = [copy for copy in survey.copies if running_ca is None or running_ca.startswith(copy.bundle.ca)]
    if not own:
        raise InfraError("There is no backup of this platform yet", remedy="mlops-infra backup etcd")
    return _fetch_newest(context, own, keys)


def _named(context: SiteContext, transport: Transport, name: str, keys: Sequence[Any]) -> FoundBundle:
    for path in (Path(name), directory_of(context.cluster, context.site) / name):
        if path.is_file():
            return FoundBundle(path)
    if "/" in name:
        raise UsageError(f"There is no file {name}", remedy="Give the path of a bundle, or only its file name.")
    survey = _survey(context, transport, keys)
    copies = [copy for copy in survey.copies if copy.name == name]
    if not copies:
        raise UsageError(
            f"There is no backup {name!r} at the places that can be read",
            details="\n".join([*survey.problems, *(copy.text for copy in survey.copies[:5])]),
            remedy="mlops-infra backup copies",
        )
    return _fetch_newest(context, copies, keys)


def _survey(context: SiteContext, transport: Transport, keys: Sequence[Any]) -> _Survey:
    cluster = context.cluster
    here = bundles(directory_of(cluster, context.site), cluster.name)
    copies = [_Copy(_with_ca(bundle, keys)) for bundle in here]
    unread = {}

    def list_place(place: MasterStore | CopyDestination) -> list[_Copy] | InfraError:
        try:
            if isinstance(place, MasterStore):
                return [_Copy(bundle, place) for bundle in bundles_at(place)]
            return _copies_at(open_copy_store(place, context, transport))
        except InfraError as error:
            return error

    masters = [MasterStore(master.name, context, transport) for master in cluster.hosts.masters]
    # A folder is read through a master, so the masters come first, and no host is asked by two threads.
    answers = [*in_threads(list_place, masters), *map(list_place, cluster.backup.copies)]
    names = [*(master.name for master in masters), *(place.name for place in cluster.backup.copies)]
    for name, answer in zip(names, answers, strict=True):
        if isinstance(answer, InfraError):
            unread[name] = answer
        else:
            copies += [copy for copy in answer if copy.bundle.cluster == cluster.name]
    # The sort is stable, so a bundle's copy on the workstation stays its first one.
    copies.sort(key=lambda copy: (copy.bundle.created, copy.name), reverse=True)
    return _Survey(copies, unread)


def _copies_at(destination: CopyStore) -> list[_Copy]:
    found = bundles_at(destination)
    if not found:
        # A directory whose disk is not mounted lists no bundles. This other listing fails without the directory.
        destination.revoked()
    return [_Copy(bundle, destination) for bundle in found]


def _with_ca(bundle: Stored, keys: Sequence[Any]) -> Stored:
    """Adds the CA to a bundle of the first releases, whose names lack it."""
    if not bundle.ca:
        with suppress(BundleError):
            digest = read_manifest(bundle.path, keys).cluster.ca_sha256 or ""
            return replace(bundle, ca=digest[:CA_DIGITS])
    return bundle


def _refuse_unread(context: SiteContext, survey: _Survey) -> None:
    if not survey.unread:
        return
    details = survey.problems
    if survey.copies:
        details.append(f"The newest backup elsewhere is {survey.copies[0].text}")
    if any(master.name in survey.unread for master in context.cluster.hosts.masters):
        remedy = "mlops-infra hosts ping. A reinstalled machine has new host keys: mlops-infra hosts trust --replace"
    else:
        remedy = (
            "Make it readable, and run this again. Or name the bundle to restore: mlops-infra backup restore BUNDLE"
        )
    raise InfraError(
        f"The newest backup is unknown, because {', '.join(survey.unread)} cannot be read",
        details="\n".join(details),
        cause=next((error.cause for error in survey.unread.values() if error.cause), ""),
        remedy=remedy,
    )


def _refuse_several_platforms(copies: Sequence[_Copy]) -> None:
    by_ca: dict[str, list[_Copy]] = {}
    for copy in copies:
        if copy.bundle.ca:
            by_ca.setdefault(copy.bundle.ca, []).append(copy)
    if len(by_ca) < 2:
        return
    lines = (f"{own[0].text}: its platform has backups since {own[-1].bundle.created:%F}" for own in by_ca.values())
    raise UsageError(
        f"There are backups of {len(by_ca)} platforms with this name, each with its own CA. Their newest bundles are:",
        details="\n".join(lines),
        cause="`up` on bare hosts builds a new, empty platform, which then makes backups of its own.",
        remedy="Name the bundle to restore: mlops-infra backup restore BUNDLE",
    )


def _refuse_future(copies: Sequence[_Copy]) -> None:
    latest = datetime.now(UTC) + _CLOCK_TOLERANCE
    if copies and copies[0].bundle.created > latest:
        plausible = [copy for copy in copies if copy.bundle.created <= latest]
        raise UsageError(
            "The newest backup is unknown, because a bundle is dated in the future",
            details="\n".join(copy.text for copy in (copies[0], *plausible[:1])),
            cause="The clock of this workstation is wrong, or that of a master was.",
            remedy="Name the bundle to restore: mlops-infra backup restore BUNDLE",
        )


def _fetch_newest(context: SiteContext, copies: Sequence[_Copy], keys: Sequence[Any]) -> FoundBundle:
    """Tries each place that has the first of these bundles. It never falls back to an older bundle."""
    directory = directory_of(context.cluster, context.site)
    if not copies:
        masters = (master.name for master in context.cluster.hosts.masters)
        places = (str(directory), *masters, *(place.name for place in context.cluster.backup.copies))
        raise UsageError(
            f"There is no backup of {context.cluster.name} at any of these places: {', '.join(places)}",
            remedy="Add the destination that has the bundles to `backup.copies` in cluster.yaml, or give the path of "
            "one: mlops-infra backup restore BUNDLE",
            exit_code=ExitCode.FAILED,
        )
    name = copies[0].name
    problems = []
    for copy in copies:
        if copy.name != name:
            continue
        if copy.store is None:
            return FoundBundle(copy.bundle.path)
        try:
            return FoundBundle(download(copy.store, name, directory, keys), copy.place)
        except InfraError as error:
            problems.append(f"{copy.place}: {error.brief}")
    earlier = [f"The bundle before it is {copy.text}" for copy in copies if copy.name != name]
    raise BundleError(
        f"{name} cannot be fetched and opened",
        details="\n".join([*problems, *earlier[:1]]),
        remedy="If it needs another key, add --key FILE. If it is damaged, name an earlier bundle.",
    )
