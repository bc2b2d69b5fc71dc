"""The masters' timer that deletes unused packs. Only a master can tell MLflow's pod what all namespaces need."""

from __future__ import annotations

from shlex import quote

from mlops_infra.addons.ml.shared import NAMESPACE
from mlops_infra.core import Resource
from mlops_infra.phases.record import DIRECTORY
from mlops_infra.phases.units import running_timer
from mlops_infra.pod.contract.store_needs import QUERIES
from mlops_infra.resources import File, kubectl_prelude

__all__ = ["OUTCOME", "SCRIPT", "script_with_needs", "timer_resources"]

_UNIT = "mlops-infra-collect-packs"
SCRIPT = f"/usr/local/lib/mlops-infra/{_UNIT}"
OUTCOME = f"{DIRECTORY}/collect-packs"
"""Its first line has the time and the exit code of this master's last attempt, and the rest is its output."""
_SERVICE = f"""\
# Written by mlops-infra.
[Unit]
Description=Delete the packs of runs that nothing refers to
ConditionPathExists=/etc/kubernetes/admin.conf

[Service]
Type=oneshot
# `mlops-infra doctor` reports a failure.
ExecStart=-{SCRIPT} --if-due
TimeoutStartSec=2h
Nice=10
"""
_TIMER = """\
# Written by mlops-infra.
[Unit]
Description=Delete the packs of runs that nothing refers to

[Timer]
OnActiveSec=1h
OnUnitActiveSec=30min
RandomizedDelaySec=20min

[Install]
WantedBy=timers.target
"""


def script_with_needs(command: str) -> str:
    """Returns a script for a master that gives a command of MLflow's admin.py the answers to all QUERIES."""
    # Without --raw, kubectl needs seconds to print some hundred Jobs.
    reads = " && echo , &&\n  ".join(
        f"kubectl get --raw {quote(query.path)} --request-timeout=60s </dev/null" for query in QUERIES
    )
    run = f"kubectl -n {NAMESPACE} exec -q -i deployment/mlflow -- python /etc/mlflow/admin.py {command}"
    return f"lists=$({reads}) &&\n  printf '[%s]' \"$lists\" | {run}\n"


def timer_resources() -> tuple[Resource, ...]:
    collect = script_with_needs('collect-packs "$@"')
    script = f"""\
#!/bin/sh
# Written by mlops-infra.
{kubectl_prelude()}
collect() {{
  {collect}}}
note() {{ printf '%s %s\\n%s\\n' "$(date +%s)" "$1" "$2" >{OUTCOME}.new && mv {OUTCOME}.new {OUTCOME}; }}
said=$(collect "$@" 2>&1)
status=$?
note "$status" "$said"
printf '%s\\n' "$said"
exit "$status"
"""
    return File(SCRIPT, script, mode=0o755), *running_timer(_UNIT, _SERVICE, _TIMER)
