"""`ml dump` and `ml dumps`: makes and lists the masters' dumps of the ML database."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from mlops_infra.addons.ml.dump_state import DUMPS, dump_state
from mlops_infra.addons.ml.dump_timer import LONGEST_DUMP, dump_script
from mlops_infra.app.backup.database_dumps import DatabaseDump
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import ConfigError, ExitCode, InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND

__all__ = ["Dumps", "list_dumps", "make_dumps", "require_dumps", "run_dump_script"]


@dataclass(frozen=True, slots=True)
class Dumps:
    """`dumps`: the newest first. `problems`: by master."""

    dumps: tuple[DatabaseDump, ...]
    problems: Mapping[str, str]

    @property
    def exit_code(self) -> ExitCode:
        if not self.problems:
            return ExitCode.DONE
        return ExitCode.PARTLY if self.dumps else ExitCode.FAILED


def require_dumps(cluster: Cluster) -> None:
    """Raises ConfigError unless the masters dump the database."""
    if not cluster.dumps_ml_database:
        remedy = "They need `ml.tracking`, and `backup.ml_database` must not be `false`."
        raise ConfigError("This platform makes no dumps of the ML database", remedy=remedy)


def list_dumps(platform: Platform) -> Dumps:
    masters = [host.name for host in platform.cluster.hosts.masters]
    seen = platform.look(dict.fromkeys(masters, frozenset({DUMPS})))
    dumps: list[DatabaseDump] = []
    problems = {}
    for master in masters:
        state = dump_state(master, seen.of(master))
        if state is None:
            problems[master] = "it has not listed its dumps: mlops-infra hosts ping"
            continue
        dumps += state.dumps
        if state.failure:
            problems[master] = f"its last dump has failed: {state.failure}"
    return Dumps(_newest_first(dumps), problems)


def make_dumps(platform: Platform) -> Dumps:
    """Has one master after the other dump the database, and returns the new dumps. Raises ConfigError."""
    require_dumps(platform.cluster)
    names = {}
    problems = {}
    for master in (host.name for host in platform.cluster.hosts.masters):
        try:
            names[master] = run_dump_script(platform, master, "manual")
        except InfraError as error:
            problems[master] = error.details or error.brief
    new = [dump for dump in list_dumps(platform).dumps if names.get(dump.master) == dump.name]
    for master in names.keys() - {dump.master for dump in new}:
        problems[master] = "it lists no new dump; MLflow may not have started yet: mlops-infra ml status"
    return Dumps(tuple(new), problems)


def run_dump_script(platform: Platform, master: str, *arguments: str) -> str:
    """Runs a command of the masters' script, and returns its output. Raises InfraError."""
    session = platform.transport.connect(targets_of(platform.context)[master])
    # As one command, so that nothing in it reads the rest of the script.
    script = f"{{\n{dump_script(platform.cluster, *arguments)}\n}} </dev/null\n"
    reply = session.exchange(SCRIPT_COMMAND, script.encode(), deadline=LONGEST_DUMP)
    if reply.rc:
        raise InfraError("The script for dumps has failed", host=master, details=reply.stderr.strip()[-600:])
    return reply.stdout.decode("utf-8", "replace").strip()


def _newest_first(dumps: Iterable[DatabaseDump]) -> tuple[DatabaseDump, ...]:
    return tuple(sorted(dumps, key=lambda dump: dump.created, reverse=True))
