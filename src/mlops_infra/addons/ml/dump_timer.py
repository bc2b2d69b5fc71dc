"""The masters' script that dumps the ML database, with its timer, and its call before a new MLflow starts."""

from __future__ import annotations

from collections.abc import Sequence
from shlex import join

from mlops_infra.addons.ml.dump import CLIENT
from mlops_infra.addons.ml.shared import NAMESPACE, STATE
from mlops_infra.core import Resource, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import reserve_in_shell
from mlops_infra.phases.backup import DIRECTORY, DUMP_RECIPIENTS, DUMP_SCRIPT
from mlops_infra.phases.units import running_timer
from mlops_infra.render import render
from mlops_infra.resources import File, Packages, kubectl_prelude

__all__ = ["FAILURE", "LONGEST_DUMP", "TIMER_FILE", "UNIT", "dump_before_migration", "dump_resources", "dump_script"]

UNIT = "mlops-infra-ml-dump"
TIMER_FILE = f"/etc/systemd/system/{UNIT}.timer"
FAILURE = "/var/lib/mlops-infra/ml-dump-failure"
"""It exists while this master's last dump has failed, and says why."""
LONGEST_DUMP = 6 * 3600
"""Seconds for a dump or a load."""
_KEEP_OTHERS = 5
"""How many dumps stay for each reason but the night."""
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Dump the ML database, unless this master has the dump of last night
ConditionPathExists=/etc/kubernetes/admin.conf

[Service]
Type=oneshot
# `mlops-infra doctor` reports a failure.
ExecStart=-{DUMP_SCRIPT} timer
TimeoutStartSec={LONGEST_DUMP}
Nice=10
"""
_TIMER = """\
# Written by mlops-infra.
[Unit]
Description=Dump the ML database at 2 at night, or in the first hour in which that is possible

[Timer]
OnCalendar=hourly
RandomizedDelaySec=5min
Persistent=true

[Install]
WantedBy=timers.target
"""


def dump_script(cluster: Cluster, *arguments: str) -> str:
    """The script for a master, with these arguments or else with its own. templates/master-dumps.sh.j2 lists them."""
    script = render(
        "ml/master-dumps.sh.j2",
        namespace=NAMESPACE,
        state=STATE.name,
        client=CLIENT,
        cluster=cluster.name,
        directory=DIRECTORY,
        recipients=DUMP_RECIPIENTS,
        failure=FAILURE,
        reserve=reserve_in_shell(cluster, "total"),
        keep=cluster.backup.keep,
        keep_others=_KEEP_OTHERS,
    )
    given = f"set -- {join(arguments)}\n" if arguments else ""
    return given + kubectl_prelude() + script


def dump_before_migration(cluster: Cluster) -> Shell:
    """The action that precedes every change of MLflow's objects. If it fails, they stay as they are."""
    script = dump_script(cluster, "before-migration", cluster.versions.mlflow)
    return Shell("dump the database if MLflow's version changes", script, LONGEST_DUMP)


def dump_resources(cluster: Cluster, recipients: Sequence[str]) -> tuple[Resource, ...]:
    """For each master. `recipients`: the public keys for backups, the platform's own first."""
    return (
        Packages("ml-dumps", {"age": None}),
        File(DUMP_RECIPIENTS, "".join(f"{key}\n" for key in recipients), mode=0o644),
        File(DUMP_SCRIPT, f"#!/bin/sh\n# Written by mlops-infra.\n{dump_script(cluster)}", mode=0o755),
        *running_timer(UNIT, _SERVICE, _TIMER),
    )
