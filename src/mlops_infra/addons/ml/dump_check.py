"""The check of the masters' dumps of the ML database."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from mlops_infra.addons.ml.dump_state import DUMPS, dump_state
from mlops_infra.addons.ml.dump_timer import UNIT
from mlops_infra.core import Probe
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict, on_host
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["recent_dump"]

_OLD = timedelta(hours=36)
_CLOCK_SLACK = timedelta(hours=1)


def _probes(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({DUMPS} if cluster.dumps_ml_database and host in cluster.hosts.masters else ())


@Check.named("ml.dumps", Severity.WARNING, roles=frozenset({"master"}), needs=_probes, depends_on=("ml.database",))
def recent_dump(view: View, master: str) -> Verdict:
    """Does this master have a recent dump of the ML database? It reports a last dump that has failed, 36 hours without
    a new one, and a newest dump without runs after one that had some."""
    if not view.cluster.dumps_ml_database:
        return OK
    state = dump_state(master, view.facts(master))
    if state is None:
        return Skipped("the master has not listed its dumps")
    if state.installed is None:
        return Finding("it has no timer for dumps of the ML database", "", "", "mlops-infra ml apply")
    dumps = [dump for dump in state.dumps if dump.created <= state.now + _CLOCK_SLACK]
    newest = max(dumps, key=lambda dump: dump.created, default=None)
    evidence = f"the newest is {newest.name}" if newest else "there is none yet"
    if state.failure:
        return Finding("its last dump of the ML database has failed", evidence, state.failure, "mlops-infra ml dump")
    age = state.now - (newest.created if newest else state.installed)
    if age > _OLD:
        brief = f"it has made no dump of the ML database for {age // timedelta(hours=1)} hours"
        remedy = on_host(master, f"systemctl start {UNIT}.timer {UNIT}.service")
        return Finding(brief, evidence, "the master was off, or its timer does not run", remedy)
    earlier = max((dump for dump in dumps if dump is not newest), key=lambda dump: dump.created, default=None)
    if newest and earlier and earlier.runs and not newest.runs:
        cause = "the database was lost, or all runs were deleted and collected"
        remedy = "if it was lost: mlops-infra ml restore --database last"
        return Finding("its newest dump of the ML database has no runs, unlike the one before", evidence, cause, remedy)
    return OK
