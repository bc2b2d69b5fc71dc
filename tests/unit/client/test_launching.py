"""Sweeps, schedules and chains: the Python API, the agent and the starter, on a platform in memory."""

import base64
import json
import re
import subprocess
import sys
import zipfile
from dataclasses import replace
from io import BytesIO

import pytest
from stand_in_platform import SETTINGS, enter, stored_recipe

from mlops_infra.client.api import InfraError, Options
from mlops_infra.client.main import run as mlops
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.runs import inside, schedules
from mlops_infra.client.runs.runs import run_of, under_way
from mlops_infra.client.runs.sweeps import parse_each
from mlops_infra.client.runs.timetable import timetable_of
from mlops_infra.errors import UsageError
from mlops_infra.pod import starter
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import PARENT, exit_code_of
from mlops_infra.pod.contract.load import STOPPED_AS_IDLE
from mlops_infra.pod.contract.names import ORDER, RESULT, SCHEDULE_LOGIN
from mlops_infra.pod.contract.order import Order, Result
from mlops_infra.pod.contract.recipe import Timetable
from mlops_infra.pod.jobs import children, schedule
from mlops_infra.pod.jobs.objects import manifest

PLAIN = Options(image="debian")
NIGHTLY = Options(image="debian", name="nightly")


@pytest.fixture(autouse=True)
def _pods(monkeypatch, platform):
    for module in (children, schedule):
        monkeypatch.setattr(module, "site_settings", lambda: SETTINGS)
    monkeypatch.setattr(Job, "every", lambda job, _, real=Job.every: real(job, 0))
    monkeypatch.setattr(starter, "_PAUSE", 0)
    login = {"MLFLOW_TRACKING_USERNAME": "schedules"}
    platform.kubernetes("POST", "secrets", manifest("Secret", SCHEDULE_LOGIN, stringData=login))


def runs_under_way(platform):
    return [job for name, job in platform.kubernetes.items() if "jobs/run-" in name and exit_code_of(job) is None]


def end(platform, job, code):
    job["metadata"]["annotations"][RESULT] = Result(code).to_json()
    run = run_of(job)
    platform.mlflow.end(run.run, "FAILED" if code else "FINISHED", code)
    platform.mlflow.runs[int(run.run, 16)]["data"]["metrics"] = [{"key": "loss", "value": 0.5}]


def end_runs_one_by_one(platform, at_each_look=lambda: None):
    """Whenever the Jobs are read, the oldest run ends, with its last word as its exit code. Returns how many ran."""
    at_once = []

    def before(method, what):
        if (
            method == "GET"
            and what.startswith("jobs")
            and "sweep" not in what
            and (running := runs_under_way(platform))
        ):
            at_once.append(len(running))
            at_each_look()
            end(platform, running[0], int(run_of(running[0]).command.split()[-1]))

    platform.kubernetes.before = before
    return at_once


def commands_run(platform):
    return [run_of(job).command for name, job in platform.kubernetes.items() if name.startswith("jobs/run-")]


def test_values_and_ranges():
    assert parse_each(["lr=0.1, 1e-3", "seed=-1..1,7", "part=08..10", "path=../a"]) == {
        "lr": ["0.1", "1e-3"],
        "seed": ["-1", "0", "1", "7"],
        "part": ["08", "09", "10"],
        "path": ["../a"],
    }


@pytest.mark.parametrize(
    "texts", [["a"], ["a="], ["a=1", "a=2"], ["a=5..1"], ["a=0.1..0.5"], ["a=1..1001"], ["a=1,1"], ["a=x;y"], ["b=1"]]
)
def test_wrong_values_start_nothing(platform, client, texts):
    with pytest.raises(UsageError):
        client.sweep(["echo", "{a}"], parse_each(texts), PLAIN)
    assert not platform.mlflow.runs


def test_a_sweep_runs_each_combination_once_and_again_repeats_what_has_failed(platform, client):
    options = replace(PLAIN, gpus=1, env={"OWN": "${code} {seed} {other}"})
    sweep = client.sweep(["exit", "{seed}", "{code}"], {"seed": range(3), "code": [0, 7]}, options, at_most=2)
    assert (sweep.gpus, sweep.kind) == (0, "sweep")
    at_once = end_runs_one_by_one(platform)
    assert platform.run_pod(sweep) == 1 and max(at_once) == 2
    assert commands_run(platform) == [f"exit {seed} {code}" for seed in range(3) for code in (0, 7)]
    trials, log = client.trials(sweep), "".join(client.logs(sweep).values())
    assert [(trial.state, trial.metrics) for trial in trials] == [
        ("finished", {"loss": 0.5}),
        ("failed", {"loss": 0.5}),
    ] * 3
    assert f"{trials[1].id}  failed (7)  0     7     0.5\n" in log and "stopped: 3 of 6" in client.get(sweep).reason
    first = client.get(trials[0].id)
    assert (first.gpus, first.parent, stored_recipe(platform, first)["env"]) == (
        1,
        sweep.id,
        {"OWN": "${code} 0 {other}"},
    )
    platform.run_pod(client.run(again=sweep.id))
    assert commands_run(platform)[6:] == [f"exit {seed} 7" for seed in range(3)]
    assert not client.run(again=first.id).parent


def test_an_evicted_sweep_starts_no_run_twice(platform, client):
    sweep = client.sweep(["exit", "{n}", "0"], {"n": range(5)}, PLAIN, at_most=2)
    end_runs_one_by_one(platform, lambda: platform.agent.job.stopping.set())  # noqa: PLW0108
    assert platform.run_pod(sweep) == 143 and runs_under_way(platform)
    expired = next(name for name in platform.kubernetes if name.startswith("jobs/run-"))
    del platform.kubernetes[expired]
    end_runs_one_by_one(platform)
    assert platform.run_pod(sweep) == 0 and len(platform.mlflow.runs) == 6


def test_stopping_a_sweep_stops_its_runs(platform, client):
    sweep = client.sweep(["exit", "{n}", "0"], {"n": range(5)}, PLAIN, at_most=2)

    def before(method, what):
        if method == "PATCH" and what == f"jobs/{sweep.job}":
            platform.agent.job.stopping.set()

    platform.kubernetes.before = before
    platform.run_pod(sweep)
    client.stop(sweep)
    assert not runs_under_way(platform)
    assert [trial.state for trial in client.trials(sweep)] == ["stopped"] * 2 + ["not started"] * 3


def stop_but_let_it_finish_in_mlflow(platform, job):
    """As a program does that obeys SIGTERM."""
    del platform.kubernetes[f"jobs/{job['metadata']['name']}"]
    platform.mlflow.end(run_of(job).run, "FINISHED")


def at_its_second_look(platform, action):
    """Acts on the first run when its parent has seen its Job."""
    looks = []

    def before(method, what):
        if method == "GET" and re.fullmatch("jobs(/run-.*)?", what) and (running := runs_under_way(platform)):
            looks.append(what)
            if len(looks) == 2:
                action(platform, running[0])

    platform.kubernetes.before = before


def lose_the_image(platform, job):
    waiting = {"reason": "ImagePullBackOff", "message": 'failed to pull "debain": debain: not found'}
    status = {"phase": "Pending", "containerStatuses": [{"image": "debain", "state": {"waiting": waiting}}]}
    platform.kubernetes["pods/run"] = {
        "metadata": {"name": "run", "labels": job["metadata"]["labels"]},
        "status": status,
    }


def stop_for_idle_gpus(platform, job):
    job["metadata"]["annotations"][STOPPED_AS_IDLE] = "It was stopped, because its GPUs were idle."
    job["status"]["conditions"] = [{"type": "Failed", "status": "True", "reason": "DeadlineExceeded"}]


def test_a_sweep_lists_an_idle_run_as_stopped(platform, client):
    sweep = client.sweep(["exit", "{n}"], {"n": [0]}, PLAIN)
    at_its_second_look(platform, stop_for_idle_gpus)
    platform.run_pod(sweep)
    (log,) = client.logs(sweep).values()
    assert "(n=0) was stopped" in log and "124" not in log.split()


@pytest.mark.parametrize(
    ("action", "reason"),
    [
        (stop_but_let_it_finish_in_mlflow, "stopped"),
        (stop_for_idle_gpus, "stopped"),
        (lose_the_image, "debain cannot be pulled"),
    ],
)
def test_a_sweep_and_a_schedule_fail_if_their_run_is_stopped_or_has_no_image(
    platform, client, monkeypatch, action, reason
):
    monkeypatch.setattr("mlops_infra.pod.jobs.sweep._IMAGES_CHECKED_EVERY", 0)
    sweep = client.sweep(["exit", "{n}"], {"n": [0]}, PLAIN)
    at_its_second_look(platform, action)
    assert platform.run_pod(sweep) == 1 and reason in client.get(sweep).reason and not runs_under_way(platform)
    scheduled(platform, client)
    at_its_second_look(platform, action)
    assert run_starter(platform, next_starter(platform)) == 1 and not runs_under_way(platform)
    assert reason in client.get_schedule("nightly").last.reason


def test_ps_says_why_all_runs_of_a_sweep_wait(client):
    sweep = replace(client.sweep(["exit", "{n}"], {"n": [0]}, PLAIN), state="running", reason="0 of 2 have ended")
    waiting = replace(sweep, id="a1", kind="run", parent=sweep.id, state="waiting", reason="no GPU is free")
    assert [run.reason for run in under_way([sweep, waiting])] == ["0 of 2 have ended; a1 waits: no GPU is free"]
    assert under_way([sweep, waiting, replace(waiting, id="b2", state="running")]) == [sweep]


@pytest.mark.parametrize(
    ("every", "zone", "deadline"),
    [("", "", None), ("3am", "", None), ("61 * * * *", "", None), ("0 0 30 2 *", "", None), ("@daily", "Mars", None),
     ("* * * * * *", "", None), ("@daily", "../etc", None), ("@daily", "", "1m")],
)  # fmt: skip
def test_a_wrong_timetable_is_refused(every, zone, deadline):
    with pytest.raises(UsageError):
        timetable_of(every, zone, deadline, 3600)


def test_the_time_zone_is_that_of_the_machine(monkeypatch):
    monkeypatch.setenv("TZ", "Europe/Berlin")
    assert timetable_of("@daily", "", None, 0) == Timetable(cron="0 0 * * *", time_zone="Europe/Berlin", deadline=86400)


def scheduled(platform, client, code=0, options=NIGHTLY, deadline="9999d"):
    assert platform.run_pod(client.schedule(["exit", str(code)], "0 3 * * *", options, deadline=deadline)) == 0


def next_starter(platform, number=1):
    """Creates the Job that the CronJob's controller would."""
    job = schedules.extra_starter(platform.kubernetes["cronjobs/scheduled-nightly"])
    job["metadata"] |= {"name": f"scheduled-nightly-{10**9 + number}", "annotations": {}}
    return platform.kubernetes("POST", "jobs", job)


def run_starter(platform, job):
    order = Order.from_json(job["spec"]["template"]["metadata"]["annotations"][ORDER])
    return starter.run(order, job["metadata"]["name"], platform.kubernetes, platform.mlflow)


def test_each_time_is_an_ordinary_run_with_the_login_of_the_team(platform, client, monkeypatch):
    monkeypatch.setenv("TOKEN", "the token")
    scheduled(platform, client, 3, replace(NIGHTLY, secrets=["TOKEN"]))
    end_runs_one_by_one(platform)
    assert run_starter(platform, next_starter(platform)) == 3
    found = client.get_schedule("nightly")
    assert (found.last.state, found.last.exit_code, found.present, found.next[11:16]) == ("failed", 3, None, "03:00")
    data = platform.kubernetes[f"secrets/run-{found.last.id}"]["data"]
    assert {name: base64.b64decode(text) for name, text in data.items()} == {
        "MLFLOW_TRACKING_USERNAME": b"schedules",
        "TOKEN": b"the token",
    }
    assert client.get("nightly").id == found.last.id


def test_a_changed_schedule_stays_paused_and_loses_its_old_secrets(platform, client):
    scheduled(platform, client, 3)
    waiting = next_starter(platform)
    client.pause_schedule("nightly")
    scheduled(platform, client, 0)
    assert (client.get_schedule("nightly").command, client.get_schedule("nightly").next) == ("exit 0", "")
    assert len([name for name in platform.kubernetes if name.startswith("secrets/scheduled-")]) == 1
    run_starter(platform, waiting)
    assert not commands_run(platform) and client.get_schedule("nightly").last is None


def test_a_schedule_without_a_run_says_when_it_will_have_one(platform, client):
    def why():
        with pytest.raises(InfraError, match="has not run yet") as raised:
            schedules.newest_run(client.session, client.get_schedule("nightly"))
        return raised.value.details

    scheduled(platform, client)
    assert re.search(r"due at \d{4}-", why())
    client.pause_schedule("nightly")
    assert why() == "It is paused."


def test_a_time_waits_for_the_one_before_it_and_for_mlflow(platform, client):
    scheduled(platform, client)
    first, second, looks = next_starter(platform, 1), next_starter(platform, 2), []

    def before(method, what):
        looks.append(what)
        if len(looks) == 20:
            assert not commands_run(platform)
            platform.kubernetes[f"jobs/{first['metadata']['name']}"]["metadata"]["annotations"][RESULT] = (
                '{"exit_code": 0}'
            )
            platform.mlflow.fail(RequestError("", 0, "connection refused"))
        if len(looks) == 40:
            platform.mlflow.fail(None)
            end_runs_one_by_one(platform)

    platform.kubernetes.before = before
    with pytest.raises(InfraError, match="running already"):
        client.start_schedule("nightly")
    assert run_starter(platform, second) == 0 and commands_run(platform) == ["exit 0"]


def test_the_deadline_stops_the_run(platform, client, monkeypatch):
    scheduled(platform, client)
    now = starter.time.time
    monkeypatch.setattr(starter.time, "time", lambda: now() + 10**10 * len(commands_run(platform)))
    assert run_starter(platform, next_starter(platform)) == 124
    assert [job["spec"]["activeDeadlineSeconds"] for job in runs_under_way(platform)] == [1]
    assert "deadline" in client.get_schedule("nightly").last.reason


def test_a_run_whose_job_is_deleted_is_not_started_again(platform, client):
    scheduled(platform, client)

    def before(method, what):
        if method == "PATCH" and "jobs/scheduled" in what:
            for job in runs_under_way(platform):
                del platform.kubernetes[f"jobs/{job['metadata']['name']}"]

    platform.kubernetes.before = before
    assert run_starter(platform, next_starter(platform)) == 1 and not commands_run(platform)
    assert client.get_schedule("nightly").last.reason == "It was stopped."


def test_a_time_from_before_the_last_change_is_not_made_up(platform, client):
    scheduled(platform, client)
    run_starter(platform, next_starter(platform, 1 - 10**9))
    assert not commands_run(platform) and client.get_schedule("nightly").last is None


@pytest.mark.parametrize(
    ("script", "calls"),
    [
        ("set -e\nmlops serve x", True),
        ("python imports.py", True),
        ("python calls.py", True),
        ("# mlops run it\npython mentions.py", False),
    ],
)
def test_a_schedule_gets_mlops_only_if_its_scripts_name_it(write, script, calls):
    programs = {
        "imports.py": "from mlops_infra.client.api import Client",
        "calls.py": 'subprocess.run(["mlops", "run", "true"])',
        "mentions.py": '"""Start it with: mlops run --nodes 2 -- python mentions.py"""\nimport mlops',
    }
    assert inside.calls_mlops(read_tree(write({"go.sh": script, **programs})), ["./go.sh"]) == calls


def test_a_schedule_that_cannot_have_mlops_is_not_refused_for_naming_it(platform, client):
    assert platform.run_pod(client.schedule(["echo", "mlops ps"], "@daily", NIGHTLY)) == 0


def test_now_replaces_a_start_that_the_queue_has_given_up(platform, client):
    scheduled(platform, client)
    stuck = f"jobs/{next_starter(platform)['metadata']['name']}"
    platform.kubernetes[stuck]["spec"]["suspend"] = True
    platform.kubernetes.before = lambda method, what: (method, what) == ("POST", "jobs") and sys.exit()
    with pytest.raises(SystemExit):
        client.start_schedule("nightly")
    assert stuck not in platform.kubernetes


def test_removing_a_schedule_stops_its_run(platform, client):
    scheduled(platform, client)
    platform.kubernetes.before = lambda *_: runs_under_way(platform) and sys.exit()
    with pytest.raises(SystemExit):
        run_starter(platform, next_starter(platform))
    platform.kubernetes.before = lambda *_: None
    assert [run.state for run in client.remove_schedule("nightly")] == ["stopped"]
    assert not schedules.list_schedules(client.session) and not runs_under_way(platform)


def test_a_chain_finds_its_runs_again_and_stops_them(platform, client, monkeypatch, tmp_path):
    outer = client.run(["./chain.sh"], replace(PLAIN, experiment="wine"))
    enter(monkeypatch, outer, tmp_path / "first")
    first, repeated, half_started = (client.run([word], PLAIN) for word in ("train", "train", "score"))
    assert len({first.id, repeated.id, half_started.id}) == 3 and stored_recipe(platform, first)["experiment"] == "wine"
    end(platform, platform.kubernetes.pop(f"jobs/{first.job}"), 5)
    del platform.kubernetes[f"jobs/{half_started.job}"]
    enter(monkeypatch, outer, tmp_path / "second")
    again = [client.run([word], PLAIN) for word in ("train", "train", "score")]
    assert [(run.id, run.state) for run in again] == [
        (first.id, "failed"),
        (repeated.id, "waiting"),
        (half_started.id, "waiting"),
    ]
    assert len(platform.mlflow.runs) == 5 and all(
        job["metadata"]["labels"].get(PARENT, outer.id) == outer.id for job in runs_under_way(platform)
    )
    client.stop(outer)
    assert not runs_under_way(platform)


@pytest.mark.parametrize(
    ("is_idle", "waits", "code"), [(False, False, 7), (False, True, 0), (True, False, 1), (True, True, 0)]
)
def test_a_time_fails_with_an_inner_run_unless_its_script_has_waited_for_that(
    platform, client, monkeypatch, tmp_path, is_idle, waits, code
):
    def script(platform, outer):
        enter(monkeypatch, run_of(outer), tmp_path / "pod", "nightly")
        inner = client.run(["train"], PLAIN)
        if is_idle:
            stop_for_idle_gpus(platform, platform.kubernetes[f"jobs/{inner.job}"])
        else:
            end(platform, platform.kubernetes[f"jobs/{inner.job}"], 7)
        if waits:
            client.wait(inner)
        end(platform, outer, 0)

    scheduled(platform, client)
    at_its_second_look(platform, script)
    assert run_starter(platform, next_starter(platform)) == code


def test_in_a_chain_a_name_stands_for_its_own_run(platform, client, monkeypatch, tmp_path):
    training = replace(PLAIN, name="training")
    by_hand, outer = client.run(["train"], training), client.run(["./chain.sh"], PLAIN)
    enter(monkeypatch, outer, tmp_path / "pod")
    assert client.get("training").id == by_hand.id
    own = client.run(["train"], training)
    end(platform, platform.kubernetes[f"jobs/{own.job}"], 0)
    assert client.get("training").id == own.id


def test_the_client_that_is_sent_needs_only_its_own_packages(tmp_path):
    zipfile.ZipFile(BytesIO(inside.ClientArchive.of_this_release().content)).extractall(tmp_path)
    program = """if True:
        import importlib, json, pkgutil, sys
        import mlops_infra.client as client
        for module in pkgutil.walk_packages(client.__path__, "mlops_infra.client."):
            importlib.import_module(module.name)
        print(json.dumps([client.__file__, *sys.modules]))
    """
    path, *modules = json.loads(subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path))
    assert path.startswith(str(tmp_path)) and not {"pydantic", "jinja2", "paramiko", "bcrypt"} & set(modules)


def test_the_list_tells_a_schedules_creation_from_its_runs(platform, client, capsys):
    scheduled(platform, client)
    at_its_second_look(platform, lambda platform, job: end(platform, job, 0))
    assert run_starter(platform, next_starter(platform)) == 0
    assert mlops(["ps", "--all"]) == 0
    listed = capsys.readouterr().out
    assert listed.count("set up the schedule nightly") == listed.count("nightly: exit 0") == 1
    assert re.search(r"finished, began \d+\w ago", listed)
