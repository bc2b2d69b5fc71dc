"""The check and the smoke test of the queue."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from mlops_infra.addons.queue.addon import ADDON
from mlops_infra.addons.smoke import SmokeTest, python_pod
from mlops_infra.app.smoke.result import Result, SmokeCheck, failed
from mlops_infra.doctor.evidence.addons import LAST, runs_check
from mlops_infra.model.cluster import Cluster
from mlops_infra.render import render

if TYPE_CHECKING:
    from mlops_infra.app.smoke.addons import Smoke

__all__ = ["CHECKS", "smoke_tests"]


def _job_test(smoke: Smoke) -> SmokeCheck:
    title, team = "a Job passes the queue", smoke.cluster.user_namespaces[0]
    template = {"spec": python_pod("smoke", "pass")["spec"]}
    spec = {"template": template, "ttlSecondsAfterFinished": 60, "backoffLimit": 0}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"generateName": "mlops-infra-smoke-"}, "spec": spec}
    said = smoke.run(render("queue/smoke.sh.j2", team=team, job=json.dumps(job)))
    if said.get("queue") == ["default"]:
        return SmokeCheck("ml-queue", title, Result.OK, team)
    return failed(
        "ml-queue", title, "\n".join(said.get("error", ("it did not use the queue",))), "", "mlops-infra ml status"
    )


def smoke_tests(cluster: Cluster) -> list[SmokeTest]:
    return [_job_test] if cluster.ml.queue else []


_EFFECT = "Without it operators cannot create Jobs; running ones continue."
CHECKS = {LAST: (runs_check(ADDON, "queue.kueue", "Does Kueue run?", _EFFECT, group="ml"),)}
