"""A failure that a dead node has caused does not end a run."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from mlops_infra.client.api import Options
from mlops_infra.pod.common import job as jobs
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.jobs import lost_peers


@pytest.mark.parametrize(("answer", "restarts"), [(TimeoutError, True), (ConnectionRefusedError, False)])
def test_a_failed_rank_waits_for_the_loss_of_a_silent_peer_only(monkeypatch, answer, restarts):
    pods = [{"metadata": {"name": name}, "status": {"phase": "Running", "podIP": "127.0.0.1"}} for name in "ab"]
    for name, value in {"POD": "a", "JOB_COMPLETION_INDEX": "0", "NAMESPACE": "apps"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(jobs, "Api", lambda *_, **__: Mock(return_value={"items": pods}))
    monkeypatch.setattr(lost_peers, "socket", SimpleNamespace(create_connection=Mock(side_effect=answer)))
    job = jobs.Job(Mock(recipe=Mock(data={})))
    job.peers = ["a", "b"]
    monkeypatch.setattr(job.stopping, "wait", lambda _: pods.pop())
    lost_peers.leave_if_peer_is_lost(job)
    assert job.stopping.is_set() is restarts


@pytest.mark.parametrize(("status", "next_exit_code"), [(0, 0), (403, 1)])
def test_a_run_that_starts_while_the_api_is_down_gets_another_pod(
    platform, client, monkeypatch, status, next_exit_code
):
    run = client.run(["true"], Options(image="debian"))
    error = RequestError(f"{platform.kubernetes.server.url}/api/v1/pods", status, "it has failed")
    monkeypatch.setattr(jobs.Job, "meet_peers", Mock(side_effect=[error, "127.0.0.1"]))
    assert platform.run_pod(run)
    assert platform.run_pod(run) == next_exit_code
