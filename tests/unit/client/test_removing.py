"""`mlops rm`, `--keep-last`, and how sweeps and schedules wait for last files, on a platform in memory."""

import json
import os
import time
from dataclasses import asdict

import pytest
from stand_in_platform import SETTINGS
from stand_in_store import AWAY, Pod
from test_launching import NIGHTLY, PLAIN, _pods, end, next_starter, run_starter, runs_under_way, scheduled  # noqa: F401

from mlflow_programs import MemoryS3
from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.addons.ml.programs.server.removal import remove
from mlops_infra.addons.ml.programs.server.run_files import Workspace
from mlops_infra.client.api import InfraError
from mlops_infra.client.main import run as mlops
from mlops_infra.client.runs.runs import GRACE, run_of
from mlops_infra.errors import ExitCode
from mlops_infra.pod.common import notes
from mlops_infra.pod.contract.notes import NOTES, QUOTA_IS_USED_UP, STORE_IS_FULL, Note, Origin, write_note
from mlops_infra.pod.jobs import retention


@pytest.fixture(autouse=True)
def _server(platform, monkeypatch):
    s3 = MemoryS3()
    s3.objects = platform.mlflow

    def request(method, path, body, *_):
        workspace = Workspace(Bucket("s3://mlflow", lambda: s3), "", body["in_use"], 1)
        return json.dumps(asdict(remove(workspace, body["folders"], body["paths"], body["version"])))

    platform.mlflow.server.request = request
    monkeypatch.setattr(retention, "site_settings", lambda: SETTINGS)


def end_runs(platform, code=0, then=lambda run: None):
    """Each run ends with two files as soon as the API is asked. Returns those that have."""
    ended = []

    def before(method, what):
        for job in runs_under_way(platform):
            end(platform, job, code)
            ended.append(run_of(job))
            platform.mlflow.update({f"{ended[-1].artifacts}/outputs/{name}": b"-" for name in "ab"})
            then(ended[-1])

    platform.kubernetes.before = before
    return ended


def has_files(platform, run):
    return bool(platform.mlflow.entries(f"{run.artifacts}/outputs"))


def leave_on_node(platform, run, why, age=0):
    origin = Origin.of(asdict(run) | {"pod": run.id, "node": "w1", "rank": 0, "generation": 1, "logs": ""})
    write_note(platform.kubernetes, Note(origin, why, time.time() - age, has_ended=True))


def test_the_files_of_a_dead_node_wait_for_ever_and_can_be_given_up_without_mlflow(platform, client):
    end_runs(platform)
    run = client.run(["true"], PLAIN)
    leave_on_node(platform, run, STORE_IS_FULL, age=400 * 86400)
    platform.mlflow.fail(AWAY)
    waiting = client.get(run.id)
    assert waiting.state == "saving" and "stopped reporting" in waiting.remedy and "--unsaved" in waiting.remedy
    assert mlops(["rm", run.id, "--unsaved", "--yes"]) == 0
    assert client.get(run.id).state == "failed"


def test_a_late_snapshot_cannot_be_resumed_and_goes_with_the_files_of_its_run(platform, client, store, tmp_path):
    end_runs(platform)
    run = client.run(["true"], PLAIN)
    name = "late-20270101-000000"
    pod = Pod(tmp_path / "pod", store, artifacts=f"{run.artifacts}/snapshots/{name}")
    pod.write({"outputs/large": os.urandom(2**21), "outputs/small": "1"})
    pod.finish()
    platform.mlflow.update(store)
    assert [(one.name, one.is_late) for one in client.files(run).snapshots] == [(name, True)]
    with pytest.raises(InfraError, match="cannot be resumed"):
        client.run(resume=run.id, snapshot=name)
    assert client.remove_files(run, ["large"]).freed_bytes == 2**21
    assert [file.path for file in client.files(run, snapshot=name).files] == ["small"]
    client.remove_files(run)
    assert not [path for path in platform.mlflow if name in path]


def test_a_file_of_the_home_folder_can_be_named_as_the_log_does(platform, client, store, tmp_path):
    end_runs(platform)
    run = client.run(["true"], PLAIN)
    pod = Pod(tmp_path / "pod", store, artifacts=run.artifacts)
    pod.write({"../models/a": "1", "../models/b": "2"})
    pod.finish()
    platform.mlflow.update(store)
    assert [file.path for file in client.files(run, paths=["~/models/a"]).files] == ["home-files/models/a"]
    client.remove_files(run, ["~/models/a"])
    assert [file.path for file in client.files(run).files] == ["home-files/models/b"]


def test_rm_asks_and_afterwards_pull_and_resume_say_why_files_are_missing(platform, client):
    end_runs(platform)
    run = client.run(["true"], PLAIN)
    for words in ([], [".", "--yes"], ["", "--yes"], ["../a", "--yes"], ["a", "--unsaved"]):
        assert mlops(["rm", run.id, *words]) == ExitCode.USAGE
    assert client.remove_files(run, dry_run=True).files == 2 and client.remove_files(run, ["./a"]).names == ["a"]
    assert len(client.pull(run).files) == 1 and "ada removed a on" in " ".join(client.said)
    resumed = client.run(resume=run.id)
    assert mlops(["rm", run.id, "--yes"]) == 0
    for use in (lambda: client.pull(run), lambda: client.run(resume=run.id), lambda: client.run(again=resumed.id)):
        with pytest.raises(InfraError, match="ada removed its files"):
            use()
    assert client.run(again=run.id)


@pytest.mark.parametrize(("words", "goes"), [([], True), (["--unsaved"], True), (["a"], False)])
@pytest.mark.parametrize("saved", ["outputs/a", "/dev/null"])
def test_rm_has_the_node_delete_the_unsaved_files(platform, client, words, goes, saved):
    run = client.run([f"mkdir .cache; echo 1 >.cache/b; echo 2 >{saved}"], PLAIN)
    assert platform.run_pod(run) == 0
    assert client.remove_files(run, dry_run=True).nodes == ["worker"]
    assert not notes.pods_to_delete(platform.kubernetes, "worker")
    mlops(["rm", run.id, *words, "--yes"])
    assert notes.pods_to_delete(platform.kubernetes, "worker") == ({platform.agent.job.pod_name} if goes else set())


def test_what_is_needed_is_refused(platform, client):
    end_runs(platform)
    first = client.run(["true"], PLAIN)
    scheduled(platform, client)
    platform.kubernetes.before = lambda *_: None
    second = client.run(resume=first.id)
    set_up = next(run_of(job) for name, job in platform.kubernetes.items() if name.startswith("jobs/schedule-"))
    for run, why in ((first, f"run {second.id} needs"), (second, "has not ended"), (set_up, "schedule nightly needs")):
        with pytest.raises(InfraError, match=why):
            client.remove_files(run)


def test_files_that_wait_for_room_fail_a_sweep_and_a_schedule_and_can_be_given_up(platform, client):
    ended = end_runs(platform, then=lambda run: leave_on_node(platform, run, STORE_IS_FULL))
    sweep = client.sweep(["echo", "{n}"], {"n": [0]}, PLAIN)
    assert platform.run_pod(sweep) == 1 and "failed (1)" in "".join(client.logs(sweep).values())
    with pytest.raises(InfraError, match="not saved yet"):
        client.remove_files(sweep)
    assert client.remove_unsaved(sweep) == ["w1"] and notes.is_discarded(platform.kubernetes, ended[0].id)
    notes.remove_note(platform.kubernetes, ended[0].id)
    assert client.remove_files(sweep).runs == [ended[0].id] and not has_files(platform, ended[0])
    scheduled(platform, client)
    assert run_starter(platform, next_starter(platform)) == 1
    assert STORE_IS_FULL in client.get_schedule("nightly").last.reason


def test_a_sweep_and_a_schedule_wait_for_an_upload(platform, client):
    def upload_slowly(run):
        leave_on_node(platform, run, "")
        looks = []

        def before(method, what):
            looks.append((method, what))
            if method == "GET" and looks.count(("GET", NOTES)) == 3:
                notes.remove_note(platform.kubernetes, run.id)

        platform.kubernetes.before = before

    scheduled(platform, client)
    sweep = client.sweep(["echo", "{n}"], {"n": [0]}, PLAIN)
    for start in (lambda: platform.run_pod(sweep), lambda: run_starter(platform, next_starter(platform))):
        end_runs(platform, then=upload_slowly)
        assert start() == 0 and not platform.kubernetes[NOTES]["data"]


def test_a_schedule_keeps_its_last_runs_the_last_good_one_and_what_is_needed(platform, client):
    assert platform.run_pod(client.schedule(["true"], "@daily", NIGHTLY, deadline="9999d", keep_last=2)) == 0
    runs = []

    def kept_after(*codes):
        for code in codes:
            ended = end_runs(platform, code)
            assert run_starter(platform, next_starter(platform, len(runs))) == code
            platform.mlflow.runs[-1]["info"]["start_time"] = len(runs)
            runs.extend(ended)
        return [number for number, run in enumerate(runs) if has_files(platform, run)]

    assert kept_after(0, 0, 1, 1, 1) == [1, 3, 4]
    leave_on_node(platform, runs[3], STORE_IS_FULL)
    assert kept_after(0) == [3, 4, 5]
    assert not retention.outdated_runs(platform.mlflow.runs, "another CronJob with its name", 1)


@pytest.mark.parametrize("why", [QUOTA_IS_USED_UP, ""])
def test_an_ended_run_that_waits_for_room_can_give_up_an_earlier_file(platform, client, why):
    # The client would wait for an upload until its note is this old.
    end_runs(platform, then=lambda run: leave_on_node(platform, run, why, age=GRACE + 1))
    run = client.run(["true"], PLAIN)
    with pytest.raises(InfraError, match="not saved yet"):
        client.remove_files(run, [] if why else ["a"])
    if why:
        assert client.remove_files(run, ["a"]).names == ["a"]
