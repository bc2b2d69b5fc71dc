"""Renews the schedules of release 0.5 and earlier, whose runs have no proof for the node keeper."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from shlex import join
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.ml.shared import NAMESPACE
from mlops_infra.addons.workbench.guards import SCHEDULES
from mlops_infra.common.text import some_of
from mlops_infra.core import Change, Facts, Kind, Probe, Shell
from mlops_infra.pod.contract.jobs import SCHEDULE
from mlops_infra.pod.contract.programs_release import has_older_programs
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.resources import kubectl_prelude
from mlops_infra.resources.api_inventory import Inventory

if TYPE_CHECKING:
    from mlops_infra.client.runs.renewal_plan import RenewalPlan

__all__ = ["UnprovedSchedules"]

_PROOFS_SINCE = "0.6.0"
_INVENTORY = Inventory("workbench", ())
_CREATE_PROGRAMS = """\
manifest=$(cat)
found=$({kubectl} get configmap {name} --ignore-not-found -o name)
[ -n "$found" ] || printf '%s\\n' "$manifest" | {kubectl} create --validate=false -f -
"""
# This `up` may have replaced MLflow's pods a moment ago.
_STORE = """\
file=$(mktemp)
trap 'rm -f "$file"' EXIT
cat >"$file"
tries=0
until {command} <"$file"; do
  tries=$((tries + 1))
  [ "$tries" -lt 24 ] || exit 1
  sleep 5
done
"""


@dataclass(frozen=True, slots=True)
class UnprovedSchedules:
    """The schedules in the namespaces of `settings`. Each keeps its id, its pause, its code and its secrets."""

    settings: Mapping[str, Settings]
    id: str = "workbench:unproved-schedules"
    title: str = "schedules of earlier releases"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({SCHEDULES, _INVENTORY.probe})

    def diff(self, facts: Facts) -> Change | None:
        cron_jobs = facts.value(SCHEDULES)
        if cron_jobs is None:
            # Without the inventory either, there is no cluster or no workbench yet.
            if facts.value(_INVENTORY.probe) is None:
                return None
            reason = "the schedules could not be read"
            fails = Shell(self.title, f"echo '{reason}: run mlops-infra up again'\nexit 1\n")
            return Change(self.id, self.title, Kind.UPDATE, reason, (fails,))
        names = []
        actions: list[Shell] = []
        for cron_job in cron_jobs:
            about = cron_job["metadata"]
            if plan := self._plan_for(dict(cron_job)):
                names.append(f"{about['namespace']}/{about['labels'][SCHEDULE]}")
                actions += _actions(plan, about["namespace"], about["name"], self.settings[about["namespace"]].team)
        if not names:
            return None
        reason = f"the runs of {some_of(names, 3)} have no proof for the node keeper"
        lines = "\n".join(f"~ the schedule {name} gets the programs of this release" for name in names)
        return Change(self.id, self.title, Kind.UPDATE, reason, tuple(dict.fromkeys(actions)), lines)

    def _plan_for(self, cron_job: dict[str, Any]) -> RenewalPlan | None:
        settings = self.settings.get(cron_job["metadata"]["namespace"])
        template = {"metadata": {}, **cron_job["spec"]["jobTemplate"]["spec"]["template"]}
        if settings is None or not has_older_programs(template, than=_PROOFS_SINCE):
            return None
        # Only here, because it loads much of `mlops`.
        from mlops_infra.client.runs.renewal_plan import plan_renewal

        return plan_renewal(cron_job, settings)


def _actions(plan: RenewalPlan, namespace: str, name: str, team: str) -> Iterator[Shell]:
    """Yields steps that can be repeated. Until the last one, the schedule runs as before."""
    kubectl = join(["kubectl", "-n", namespace])
    create = _CREATE_PROGRAMS.format(kubectl=kubectl, name=plan.programs["metadata"]["name"])
    yield _shell(f"store the programs in {namespace}", create, json.dumps(plan.programs).encode())
    for path, content in plan.artifacts.items():
        inside = ["kubectl", "-n", NAMESPACE, "exec", "-q", "-i", "deployment/mlflow", "--"]
        command = join([*inside, "python", "/etc/mlflow/admin.py", "store", path, team])
        yield _shell(f"store `mlops` for the runs in {namespace}", _STORE.format(command=command), content)
    for secret in plan.secrets:
        # A server-side apply keeps the entries of other managers, and puts no copy into an annotation.
        apply = f"{kubectl} apply --server-side --force-conflicts --field-manager=mlops-renewal --validate=false -f -\n"
        yield _shell(f"keep the variables of {namespace}/{name} in a Secret", apply, json.dumps(secret).encode())
    patch = f"{kubectl} {join(['patch', 'cronjob', name])} --type=json --patch-file=/dev/stdin\n"
    yield _shell(f"renew {namespace}/{name}", patch, json.dumps(plan.patch).encode())


def _shell(title: str, script: str, stdin: bytes) -> Shell:
    return Shell(title, kubectl_prelude() + script, 300, stdin)
