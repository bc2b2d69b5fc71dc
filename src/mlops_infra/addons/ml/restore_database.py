"""`ml restore --database`: replaces MLflow's database by one of the masters' dumps. The objects stay."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from mlops_infra.addons.ml.dump import CLIENT
from mlops_infra.addons.ml.dump_timer import dump_script
from mlops_infra.addons.ml.dumps import list_dumps, require_dumps, run_dump_script
from mlops_infra.addons.ml.needs import all_needs
from mlops_infra.addons.ml.restore import heirs_after
from mlops_infra.addons.ml.salts import EMPTIED
from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.addons.ml.tracking import MLFLOW
from mlops_infra.app.backup.bundle import BundleError, decrypted
from mlops_infra.app.backup.chosen import identities_of
from mlops_infra.app.backup.database_dumps import BEFORE_RESTORE, DatabaseDump, dump_of, fetch_dump, latest
from mlops_infra.app.backup.store import directory_of
from mlops_infra.app.backup.upload import PIECE, send_pieces
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.follow_up import Followed, FollowUp, plan_follow_up
from mlops_infra.app.platform import Platform
from mlops_infra.app.preflight_report import refuse
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.pod.contract.store_needs import Need

__all__ = ["DatabaseRestorePlan", "RestoreDatabase"]

_UPLOAD = "/var/lib/mlops-infra/ml-database-restore"
"""The directory on a master that has the decrypted dump while it is loaded."""
_AGAIN = "Run the same command again. To keep the database as it is: mlops-infra up"


@dataclass(frozen=True, slots=True)
class DatabaseRestorePlan:
    """`file`: the dump, if it is on this workstation. `problems`: of masters, which may have a newer one.

    `mlflow`: the version that starts afterwards. `heirs`: the teams that began later, with the name of a deleted one.
    """

    dump: DatabaseDump
    file: Path | None
    problems: Mapping[str, str]
    mlflow: str
    follow_up: FollowUp
    heirs: tuple[str, ...]
    needs: tuple[Need, ...]
    """The schedules and the unfinished runs."""


@dataclass(frozen=True, slots=True)
class RestoreDatabase(PlatformChange[DatabaseRestorePlan, Followed]):
    """`name`: that of a dump, a path, or `last`. `keys`: files with private keys; by default the site's own.

    `loses_results`: runs may be unfinished. `loses_present`: the present database is replaced even without a copy.
    """

    name: str
    keys: Sequence[Path] = ()
    loses_results: bool = False
    loses_present: bool = False
    question: str = "Replace the database?"

    def plan(self, platform: Platform) -> DatabaseRestorePlan:
        """Raises UsageError if there is no such dump, and InfraError if it cannot be loaded now."""
        require_dumps(platform.cluster)
        dump, file, problems = self._chosen(platform)
        identities_of(platform.context, self.keys)
        admin = StoreAdmin(platform, "The ML database cannot be reached", "mlops-infra ml apply")
        if CLIENT not in admin.state().ready:
            raise admin.error(f"the pod {CLIENT} is not ready")
        heirs = heirs_after(admin, f"{dump.created:%F %T} UTC")
        follow_up = plan_follow_up(_for_tables_of(dump, platform))
        return DatabaseRestorePlan(
            dump, file, problems, platform.cluster.versions.mlflow, follow_up, heirs, _needs(platform)
        )

    def refuse(self, planned: DatabaseRestorePlan) -> None:
        made_by = planned.dump.mlflow
        if made_by and is_older(planned.mlflow, made_by):
            raise InfraError(
                f"MLflow {planned.mlflow} cannot read a database of MLflow {made_by}",
                remedy=f'Choose an earlier dump, or set `versions.mlflow: "{made_by}"` in cluster.yaml.',
            )
        self._refuse_runs(planned.needs)
        refuse(planned.follow_up.refusals)

    def apply(self, platform: Platform, person: Person, planned: DatabaseRestorePlan) -> Followed:
        masters = [name for name in planned.follow_up.seen.facts if platform.cluster.role(name) == "master"]
        master = planned.dump.master or masters[0]
        with platform.locked(masters), TemporaryDirectory(dir=platform.context.site.directory) as scratch:
            file = planned.file or fetch_dump(platform, planned.dump, Path(scratch))
            identities = identities_of(platform.context, self.keys)
            size = _decrypted_size(file, identities)
            self._dump_present(platform, person, master)
            with _uploaded(platform, master, file, identities, size) as digest:
                # The question may have been open for long.
                self._refuse_runs(_needs(platform))
                _stop_mlflow(platform, person)
                _load(platform, person, planned.dump, master, digest)
            return Followed(planned.follow_up.apply(_for_tables_of(planned.dump, platform), person))

    def _chosen(self, platform: Platform) -> tuple[DatabaseDump, Path | None, Mapping[str, str]]:
        """Returns the dump, its file if this workstation has it, and the problems of masters."""
        for file in (Path(self.name), directory_of(platform.cluster, platform.context.site) / self.name):
            if not file.is_file():
                continue
            if (dump := dump_of(file.name)) is None:
                raise UsageError(f"{file} does not have the name of a dump", remedy="Give it the name that it had.")
            return dump, file, {}
        listed = list_dumps(platform)
        dump = latest(one for one in listed.dumps if self.name in ("last", one.name))
        if dump is None:
            raise UsageError(
                f"There is no dump {self.name!r}" if listed.dumps else "The masters have no dump of the ML database",
                details="\n".join(f"{master}: {problem}" for master, problem in listed.problems.items()),
                remedy="mlops-infra ml dumps",
            )
        return dump, None, listed.problems

    def _refuse_runs(self, needs: Sequence[Need]) -> None:
        runs = [need.title for need in needs if need.kind == "run"]
        if runs and not self.loses_results:
            raise InfraError(
                "Nothing was changed: runs that the dump does not know could no longer save their results",
                details="\n".join(f"{title} has not ended" for title in runs),
                remedy="Wait for their end, stop them with `mlops stop`, or add --allow-result-loss.",
            )

    def _dump_present(self, platform: Platform, person: Person, master: str) -> None:
        try:
            if name := run_dump_script(platform, master, BEFORE_RESTORE):
                person.note(f"· the present database is kept on {master} as {name}")
        except InfraError as error:
            details = error.details or error.brief
            if not self.loses_present:
                raise InfraError(
                    "Nothing was changed: the present database cannot be dumped",
                    details=details,
                    remedy="Fix that, or replace it without a copy: add --allow-data-loss.",
                ) from error
            person.note(f"· the present database cannot be dumped: {details}")


def _needs(platform: Platform) -> tuple[Need, ...]:
    """Returns the schedules and the unfinished runs."""
    if not platform.cluster.workbench.enabled:
        return ()
    needs = all_needs(StoreAdmin(platform, "The runs cannot be listed", "mlops-infra doctor"))
    return tuple({need.title: need for need in needs if need.kind != "endpoint"}.values())


def _decrypted_size(file: Path, identities: Sequence[Any]) -> int:
    """Reads the whole dump. Raises BundleError if it is damaged, or needs another key."""
    size = 0
    try:
        with decrypted(file, identities) as plain:
            while piece := plain.read(PIECE):
                size += len(piece)
    except BundleError as error:
        error.brief = error.brief.replace(str(file), file.name)
        error.remedy = "Nothing was changed. Use another key with --key FILE, or another of `ml dumps`."
        raise
    return size


@contextmanager
def _uploaded(platform: Platform, master: str, file: Path, identities: Sequence[Any], size: int) -> Iterator[str]:
    """Yields the sha256 of the decrypted dump while the master has it. The private key stays on the workstation."""
    session = platform.transport.connect(targets_of(platform.context)[master])
    try:
        run_dump_script(platform, master, "fits", str(size))
        with ThreadPoolExecutor(1) as pool, decrypted(file, identities) as plain:
            digest = send_pieces(pool, {master: session}, plain, _UPLOAD)
        yield digest
    finally:
        with suppress(InfraError):
            session.exchange(f"rm -rf {_UPLOAD}", b"", deadline=60)


def _for_tables_of(dump: DatabaseDump, platform: Platform) -> Platform:
    """Returns the platform on which MLflow may go back, because the tables do."""
    return platform.with_context(platform.context, allow_downgrade=("mlflow",)) if dump.mlflow else platform


def _stop_mlflow(platform: Platform, person: Person) -> None:
    person.note("· stopping MLflow")
    admin = StoreAdmin(platform, "The database was not replaced", _AGAIN)
    admin.run(dump_script(platform.cluster, "note-version"))
    # The `up` then sets the logins again: the dump has those of its time.
    admin.note("services", "")
    admin.note(EMPTIED, "")
    admin.delete("deployment", MLFLOW.name, "--cascade=foreground")


def _load(platform: Platform, person: Person, dump: DatabaseDump, master: str, digest: str) -> None:
    person.note(f"· loading {dump.name}")
    try:
        run_dump_script(platform, master, "load", f"{_UPLOAD}/snapshot.part", digest)
    except InfraError as error:
        details = error.details or error.brief
        raise InfraError("The dump was not loaded, and MLflow is off", details=details, remedy=_AGAIN) from error
    StoreAdmin(platform, "The dump was loaded, but MLflow is off", "mlops-infra up").note("mlflow", dump.mlflow)
