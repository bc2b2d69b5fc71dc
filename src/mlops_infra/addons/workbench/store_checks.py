"""The checks that schedules and unfinished runs have their files, and that unused packs are collected."""

from __future__ import annotations

import json
import re
from typing import Any

from mlops_infra.addons.ml.collect_timer import OUTCOME, SCRIPT, script_with_needs
from mlops_infra.addons.ml.needs import remedy_for
from mlops_infra.addons.workbench.addon import ADDON
from mlops_infra.core import Command, Probe, ReadText
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.probes import SYSTEM
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.pod.contract.store_needs import Need, run_in
from mlops_infra.resources import kubectl_prelude

__all__ = ["LAST_COLLECTION", "UNMET", "collection", "needed_files"]

UNMET = Command("ml-unmet-needs", kubectl_prelude() + script_with_needs("unmet-needs"), timeout=20)
LAST_COLLECTION = ReadText(OUTCOME)
_CAUSES = ("ml.tracking", "ml.objects")
_OVERDUE = 86400


def _unmet_probes(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    # Two, so that one may be down. Each starts a program beside MLflow's server.
    return frozenset({UNMET}) if ADDON.is_installed(cluster) and host in cluster.hosts.masters[:2] else frozenset()


def _collection_probes(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    if ADDON.is_installed(cluster) and host in cluster.hosts.masters:
        return frozenset({LAST_COLLECTION, SYSTEM})
    return frozenset()


@Check.named("workbench.needs", Severity.WARNING, scope="cluster", needs=_unmet_probes, depends_on=_CAUSES)
def needed_files(view: View, _: str) -> Verdict:
    """Does the store have the code and the recipe of each schedule and unfinished run? They can be missing after
    `ml restore`, and a schedule would show that only at its next time."""
    if not ADDON.is_installed(view.cluster):
        return OK
    answers = (facts.value(UNMET) for facts in view.observation.facts.values())
    answer = next((answer for answer in answers if answer and answer.rc == 0), None)
    if answer is None:
        return Skipped("MLflow's pod has not looked for the files")
    needs = [Need(**json.loads(line)) for line in answer.stdout.splitlines()]
    findings = tuple(
        Finding(
            f"{need.title} lacks files that it needs to start",
            "\n".join(f"{path} is not among MLflow's artifacts" for path in need.files),
            "",
            f"with a grant for {need.namespace}, {remedy_for(need)}",
        )
        for need in needs
    )
    return findings or OK


@Check.named("workbench.collection", Severity.WARNING, scope="cluster", needs=_collection_probes, depends_on=_CAUSES)
def collection(view: View, _: str) -> Verdict:
    """Has the last collection of unused packs worked? The masters' timer deletes nothing while the list of a snapshot
    is damaged, or while it cannot read what is in use."""
    if not ADDON.is_installed(view.cluster):
        return OK
    attempts = []
    for host, facts in view.observation.facts.items():
        if found := re.fullmatch(r"(\d+) (\d+)\n(.*)", facts.value(LAST_COLLECTION) or "", re.DOTALL):
            attempts.append((int(found[1]), int(found[2]), found[3].strip(), host))
    if not attempts:
        return OK  # The first one comes an hour after `up`.
    moment, exit_code, said, host = max(attempts)
    remedy = f"mlops-infra hosts exec --limit {host} -- {SCRIPT}"
    if exit_code:
        if "damaged" in said and run_in(said):
            remedy = f"with a grant for its team: mlops rm {run_in(said)}. Then: {remedy}"
        return Finding("the last collection of unused packs has failed", said[-1000:], "", remedy)
    if (system := view.facts(host).value(SYSTEM)) and system.clock - moment > _OVERDUE:
        return Finding("no collection of unused packs has ended for a day", f"the time in {OUTCOME}", "", remedy)
    return OK
