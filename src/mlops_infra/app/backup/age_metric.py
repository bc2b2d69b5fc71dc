"""Writes the time of the last backup for node-exporter: the alert BackupTooOld evaluates it."""

from __future__ import annotations

from shlex import quote

from mlops_infra.errors import InfraError
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND
from mlops_infra.phases.context import TEXTFILES
from mlops_infra.transport import Session

__all__ = ["metric_script", "write_age_metric"]

_METRIC = "mlops_infra_backup_last_success_timestamp_seconds"
_FILE = f"{TEXTFILES}/backup-last_success_timestamp_seconds.prom"
"""Scheduled backups write the same file: the last backup of either kind counts."""


def write_age_metric(session: Session) -> tuple[str, ...]:
    """Writes the file on the master that the backup came from. Returns notes on a failure, which is no error."""
    try:
        reply = session.exchange(SCRIPT_COMMAND, metric_script().encode(), deadline=20.0)
    except InfraError as error:
        return (f"monitoring has no record of this backup: {error.brief}",)
    return () if reply.rc == 0 else (f"monitoring has no record of this backup: {reply.stderr.strip()[-200:]}",)


def metric_script() -> str:
    file = quote(_FILE)
    return (
        f"set -eu\numask 022\nmkdir -p {quote(TEXTFILES)}\n"
        f"printf '# HELP {_METRIC} When a backup last went well.\\n# TYPE {_METRIC} gauge\\n{_METRIC} %s\\n' "
        f'"$(date +%s)" >{file}.new\nmv {file}.new {file}\n'
    )
