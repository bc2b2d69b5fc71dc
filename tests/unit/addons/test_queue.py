"""The queue: its objects, and what `ml status` says of Jobs."""

from mlops_infra.app.ml.jobs import WORKLOADS, jobs_in
from mlops_infra.app.ml.status import MlState
from mlops_infra.core import Facts
from mlops_infra.ui.console import Style
from mlops_infra.ui.ml import state_text


def test_status_says_who_waits_for_what():
    def workload(name, **conditions):
        size = {"requests": {"cpu": "500m"}, "limits": {"nvidia.com/gpu": "1", "memory": "1Gi"}}
        pods = {"count": 2, "template": {"spec": {"containers": [{"resources": size}]}}}
        holds = [{"type": kind, "status": status, "message": "no room"} for kind, status in conditions.items()]
        meta = {"namespace": "apps", "creationTimestamp": "2026-01-02T03:04:05Z", "ownerReferences": [{"name": name}]}
        return {"metadata": meta, "spec": {"podSets": [pods]}, "status": {"conditions": holds}}

    jobs = jobs_in(
        Facts(
            {
                WORKLOADS: (
                    workload("a", Admitted="True"),
                    workload("b", QuotaReserved="False"),
                    workload("c", Finished="True"),
                )
            }
        )
    )
    assert [(job.name, job.reason) for job in jobs] == [("a", ""), ("b", "no room")]
    text = state_text(MlState((), (), jobs), Style(False))
    assert "2 pods, 2 nvidia.com/gpu, 2.0 GiB memory, 1 cpu" in text and "apps/b waits: no room" in text
