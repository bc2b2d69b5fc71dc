"""Runs from their submission to their files: the Python API and the agent, on a platform in memory."""

import json
import signal
import threading
from dataclasses import replace

import pytest
from stand_in_platform import SETTINGS, stored_recipe
from stand_in_store import AWAY

from mlops_infra.client.api import Client, InfraError, Options
from mlops_infra.client.runs.changes import Changes
from mlops_infra.client.runs.follow import Follower
from mlops_infra.client.runs.run_logins import renew_logins
from mlops_infra.client.runs.schedules import store_programs
from mlops_infra.errors import UnreachableError, UsageError
from mlops_infra.pod.contract.formats import FORMAT
from mlops_infra.pod.contract.names import RESULT
from mlops_infra.pod.saving import results_lifecycle

IN_IMAGE = Options(image="debian")
"""Then the agent installs nothing."""
COUNT = "echo step >>outputs/steps; cat outputs/steps"


def start(client, script, options=IN_IMAGE):
    return client.run(["sh", "-c", script], options)


def pulled(client, run):
    return {path.name: path.read_text() for path in client.pull(run).files}


def test_a_run_gets_its_files_and_variables_and_its_results_are_kept(platform, client, write):
    write({"input": "sent\n"})
    run = start(client, 'cat input; echo "$A"; mkdir runs; echo 1 >runs/best', replace(IN_IMAGE, env={"A": "$(B) $$"}))
    assert (run.state, platform.run_pod(run)) == ("waiting", 0)
    shown = []
    ended = client.wait(run, show=shown.append)
    assert (ended.state, ended.exit_code, "".join(shown)) == ("finished", 0, "sent\n$(B) $$\n")
    assert list(client.logs(run).values()) == ["sent\n$(B) $$\n"] and pulled(client, run) == {"best": "1\n"}
    assert platform.mlflow.runs[0]["info"]["status"] == "FINISHED"


def test_the_home_folder_is_left_to_the_keeper_too(platform, client, monkeypatch):
    monkeypatch.setattr(results_lifecycle, "_STORED_BY_THE_POD", 0)
    run = start(client, "echo 1 >../model")
    assert platform.run_pod(run) == 0
    assert client.get(run).state == "saving"


def test_a_run_keeps_its_name_while_only_its_note_tells_of_it(platform, client, monkeypatch):
    monkeypatch.setattr(results_lifecycle, "_STORED_BY_THE_POD", 0)
    run = client.run(["sh", "-c", "echo 1 >../model"], Options(image="debian", name="bert"))
    platform.run_pod(run)
    del platform.kubernetes[f"jobs/{run.job}"]
    saving = client.get(run.id)
    assert (saving.state, saving.name) == ("saving", "bert")


def test_a_failure_is_diagnosed_and_not_retried(platform, client):
    run = start(client, "echo ModuleNotFoundError; exit 7")
    assert platform.run_pod(run) == 7
    ended = client.wait(run)
    assert (ended.state, ended.exit_code, ended.reason) == ("failed", 7, "A module is missing.")
    assert platform.kubernetes[f"jobs/{run.job}"]["spec"]["backoffLimit"] == 0


def test_an_evicted_pod_reports_nothing_and_the_next_goes_on_from_its_files(platform, client):
    def evict(agent, text):
        if text == b"step\n":
            agent.job.stopping.set()
            platform.containers[0].terminate()

    run = start(client, f"{COUNT}; [ $(wc -l <outputs/steps) = 2 ] || exec sleep 60")
    assert platform.run_pod(run, evict) == 128 + signal.SIGTERM and not client.get(run).has_ended
    assert platform.run_pod(run) == 0
    assert pulled(client, run) == {"steps": "step\nstep\n"}


@pytest.mark.parametrize("is_from_a_backup", [False, True])
def test_a_program_that_has_ended_does_not_run_again(platform, client, is_from_a_backup):
    run = start(client, f"{COUNT}; exit 3")
    platform.run_pod(run)
    if is_from_a_backup:
        del platform.kubernetes[f"jobs/{run.job}"]["metadata"]["annotations"][RESULT]
    assert platform.run_pod(run) == 3
    assert pulled(client, run) == {"steps": "step\n"}


def test_a_run_is_resumed_or_repeated_after_its_job_is_gone(platform, client):
    platform.run_pod(first := start(client, COUNT, replace(IN_IMAGE, gpus=1)))
    del platform.kubernetes[f"jobs/{first.job}"]
    platform.run_pod(resumed := client.run(options=Options(memory="1G"), resume=first.id))
    platform.run_pod(repeated := client.run(again=first.id))
    assert (pulled(client, resumed), pulled(client, repeated)) == ({"steps": "step\nstep\n"}, {"steps": "step\n"})
    assert (resumed.gpus, stored_recipe(platform, resumed)["memory"]) == (1, "1Gi")


def test_code_that_was_changed_in_the_store_does_not_run(platform, client):
    run = start(client, "echo ran")
    platform.mlflow[stored_recipe(platform, run)["code"]] += b"\0"
    assert platform.run_pod(run) == 1
    assert "not the one that was sent" in client.wait(run).reason and "ran\n" not in "".join(client.logs(run).values())


def test_files_that_wait_on_the_node_are_not_taken_for_saved(platform, client):
    run = start(client, "echo ready; sleep 0.2; echo 1 >outputs/model")
    platform.run_pod(run, lambda *_: platform.mlflow.fail(AWAY, "PUT"))
    assert client.get(run).state == "saving"
    with pytest.raises(TimeoutError):
        client.wait(run, timeout=0)
    for call in (client.pull, client.stop):
        with pytest.raises(InfraError, match="not saved yet"):
            call(run)
    assert "not saved yet" in client.pull(run, allow_incomplete=True).problem.brief


def test_a_stopped_run_is_gone_from_the_queue_and_killed_in_mlflow(platform, client):
    run = start(client, "true")
    assert client.stop(run).state == client.wait(run).state == "stopped"
    assert f"jobs/{run.job}" not in platform.kubernetes and platform.mlflow.runs[0]["info"]["status"] == "KILLED"


def test_a_submission_needs_few_round_trips_and_shows_no_secret(platform, client, monkeypatch):
    monkeypatch.setenv("TOKEN", "s3cr3t")
    store_programs(client.session)  # Only the first submission of a release sends them.
    platform.kubernetes.requests.clear()
    run = start(client, "true", Options(secrets=["TOKEN"]))
    assert (len(platform.kubernetes.requests), platform.mlflow.requests.total()) == (7, 4)
    secret = platform.kubernetes.pop(f"secrets/{run.job}")
    assert secret["stringData"]["TOKEN"] == "s3cr3t" and secret["metadata"]["ownerReferences"][0]["name"] == run.job
    assert not any(text in f"{platform.kubernetes}{platform.mlflow}" for text in ("s3cr3t", "the password"))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (Options(gpus=3), "could never start"),
        (Options(priority="high"), "which this platform lacks"),
        (Options(secrets=["NOT_SET_HERE"]), "is not set"),
        (Options(data=["s3://datasets/a:/data"]), "has no key"),
        (Options(data=["s3://datasets/a:/data"], env={"AWS_BUCKET": "of-the-project"}), "has no key"),
        (Options(packages=["a @ https://user:password@example.test/a.whl"]), "has a password"),
    ],
)
def test_a_run_that_is_refused_leaves_nothing(platform, client, options, message):
    before = set(platform.kubernetes)
    with pytest.raises(InfraError, match=message):
        start(client, "true", options)
    assert set(platform.kubernetes) == before and not platform.mlflow.runs


def test_a_failed_upload_starts_nothing_and_has_a_remedy(platform, client):
    platform.mlflow.fail(AWAY, "PUT")
    with pytest.raises(UnreachableError) as failure:
        start(client, "true")
    assert "ml status" in failure.value.remedy and platform.mlflow.runs[0]["info"]["status"] == "KILLED"
    assert not [name for name in platform.kubernetes if name.startswith(("jobs/", "secrets/"))]


def test_ctrl_c_during_the_submission_leaves_no_secret(platform, client):
    def interrupt(method, what):
        if (method, what) == ("POST", "jobs"):
            raise KeyboardInterrupt

    platform.kubernetes.before = interrupt
    with pytest.raises(KeyboardInterrupt):
        start(client, "true")
    assert not [name for name in platform.kubernetes if name.startswith(("jobs/", "secrets/"))]


@pytest.mark.parametrize(
    "given",
    [
        {"gpus": 1.0},
        {"gpus": True},
        {"nodes": 0},
        {"memory": 16},
        {"packages": "torch"},
        {"env": {"A": 1}},
        {"cpus": "2"},
    ],
)
def test_a_value_of_the_wrong_type_is_refused(given):
    with pytest.raises(UsageError):
        Options(**given)


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.run("python train.py"),
        lambda client: client.run(["true"], {"cpus": 1}),
        lambda client: client.run(["true"], Options(env=["A=1"])),
        lambda client: client.serve("models:/wine/1", Options()),
        lambda client: client.get(None),
        lambda client: client.wait("a1234567", timeout="5s"),
        lambda client: client.wait("a1234567", show=True),
    ],
)
def test_an_argument_of_the_wrong_type_is_refused(client, call):
    with pytest.raises(UsageError):
        call(client)


def test_a_newer_platform_works_until_its_format_changes(platform, client):
    settings = json.loads(SETTINGS.to_json()) | {"added_later": True}
    platform.tell(json.dumps(settings))
    assert platform.session().settings == SETTINGS
    platform.tell(json.dumps(settings | {"format": FORMAT + 1}))
    with pytest.raises(InfraError, match="newer than your `mlops`"):
        start(client, "true")


@pytest.mark.parametrize("change", [{"format": FORMAT + 1}, {"added_later": 1}, {"needs": {"spack": "a"}}])
def test_the_run_of_a_newer_client_is_not_repeated_as_another(platform, client, change):
    run = start(client, "true")
    platform.mlflow[f"{run.artifacts}/mlops.json"] = json.dumps(stored_recipe(platform, run) | change).encode()
    with pytest.raises(InfraError, match="A newer `mlops`"):
        client.run(again=run.id)


def test_a_new_grant_reaches_a_run_but_not_its_own_secrets(platform, client, monkeypatch):
    monkeypatch.setenv("MLFLOW_TRACKING_USERNAME", "of another server")
    run = start(client, "true", Options(secrets=["MLFLOW_TRACKING_USERNAME"]))
    session = platform.session()
    session.login = replace(session.login, variables=session.login.variables | {"MLFLOW_TRACKING_PASSWORD": "new"})
    assert renew_logins(session, "") == [run.id]
    assert list(platform.kubernetes[f"secrets/{run.job}"]["stringData"].values()) == ["of another server", "new"]


def test_a_client_takes_a_new_grant_and_warns_of_its_end(platform, client):
    start(client, "true")
    variables = platform.login.variables | {"MLFLOW_TRACKING_PASSWORD": "new"}
    platform.login = replace(platform.login, variables=variables, expires="2020-01-02T03:04:05+00:00")
    run = start(client, "true")
    assert platform.kubernetes[f"secrets/{run.job}"]["stringData"]["MLFLOW_TRACKING_PASSWORD"] == "new"
    (notice,) = (text for text in client.said if "grant" in text)
    assert "expires on 2020-01-02 at 03:04 UTC" in notice


def test_a_waiting_run_has_its_reason(client):
    assert "no pod yet" in client.get(start(client, "true")).reason


def test_a_live_log_is_shown_in_the_callers_thread_which_may_stop_the_run(client, monkeypatch):
    def stream_from_another_thread(follower):
        for part in (b"loss \xe2\x88", b"\x9e"):
            (thread := threading.Thread(target=follower._show, args=("pod", part))).start()
            thread.join()
        monkeypatch.setattr(Follower, "show_stored", lambda _: None)

    def show(text):
        shown.append((threading.current_thread(), text))
        client.stop(run)

    run, shown = start(client, "true"), []
    monkeypatch.setattr(Follower, "show_stored", stream_from_another_thread)
    assert client.wait(run, show=show).state == "stopped"
    assert shown == [(threading.current_thread(), "loss "), (threading.current_thread(), "∞")]


def test_a_run_is_waited_for_while_mlflow_is_away(platform, client, monkeypatch):
    def end_the_outage(*_):
        platform.mlflow.fail(None)
        monkeypatch.setattr(Changes, "wait", wait)
        platform.run_pod(run)

    run, shown = start(client, "echo once"), []
    platform.mlflow.fail(AWAY)
    wait = Changes.wait
    monkeypatch.setattr(Changes, "wait", end_the_outage)
    assert client.wait(run, show=shown.append).state == "finished" and shown == ["once\n"]
    assert "MLflow does not answer" in "".join(client.said)
    platform.mlflow.fail(AWAY)
    with pytest.raises(UnreachableError, match="does not answer"):
        client.wait(run)


def test_a_folder_that_is_none_is_refused(tmp_path):
    with pytest.raises(UsageError, match="is not a folder"):
        Client(tmp_path / "typo")
