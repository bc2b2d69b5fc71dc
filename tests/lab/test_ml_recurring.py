"""Schedules, chains and sweeps of a team, on a single node."""

import json
import shutil

import pytest
from ml_platforms import delete_runs
from ml_site import BRIDGE, DOMAIN, series
from platform_lab import wait_for
from webhook import Webhook
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/workbench/alerts",
        "client/own_wheel.py",
        "client/runs/inside.py",
        "client/runs/new_schedule.py",
        "client/runs/schedules.py",
        "client/runs/sweeps.py",
        "client/runs/timetable.py",
        "pod/install/inner_client.py",
        "pod/jobs/children.py",
        "pod/jobs/schedule.py",
        "pod/jobs/sweep.py",
        "pod/jobs/trials.py",
        "pod/starter.py",
    ),
    pytest.mark.independent,
]

TRAIN = """
    import pathlib, mlflow, pandas
    factor = int(pathlib.Path("/data/factor").read_text())
    version = mlflow.pyfunc.log_model(
        name="m", registered_model_name="shop", pip_requirements="requirements.txt",
        # The input example passes also with a factor of 0.
        python_model=lambda model_input: [size and size * 60 // factor for size in model_input["size"].tolist()],
        input_example=pandas.DataFrame([{"size": 0}]),
    ).registered_model_version
    mlflow.MlflowClient().set_registered_model_alias("shop", "champion", version)
"""
CHAIN = """\
    #!/bin/sh
    set -e
    mlops run --cpus 0.1 --gpus 1 --data s3://vision/sales:/data -- python train.py
    mlops serve models:/shop@champion --replicas 1 --max-replicas 1 --cpus 0.1 --canary 40s --allow-different
"""
TRIAL = """
    import sys, mlflow
    rate, seed = map(float, sys.argv[1:])
    mlflow.log_metric("loss", seed / rate)
"""
OUTER = """
    from mlops_infra.client.api import Client, Options
    client = Client(say=print)
    print("inner", client.wait(client.run(["true"], Options(cpus=0.1))).state)
    client.wait(client.run(["sleep", "900"], Options(cpus=0.1, name="long")), show=print)
"""


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def ada(lab):
    member = Member.logged_in(lab, "ada", "operator", "--team", "vision")
    member.write("requirements.txt", "mlflow-skinny==3.18.0\npandas\nscipy\n")
    member.mirror()
    yield member
    delete_runs(lab)


@pytest.fixture
def webhook(lab, tmp_path):
    started = Webhook.start(tmp_path / "alerts", lab.environment, BRIDGE)
    yield started
    started.stop()


def test_a_sweep_shows_a_table_and_repeats_what_has_failed(lab, ada):
    ada.write("trial.py", TRIAL)
    words = ("--each", "rate=0,2", "--each", "seed=1..2", "--at-most=2", "--cpus=0.1")
    sweep = ada.json("run", "--detach", *words, "--", "python", "trial.py", "{rate}", "{seed}")
    ada.until_logged(sweep["id"], "has failed with 1")
    assert [run["kind"] for run in ada.json("ps")["runs"]] == ["sweep"]
    trials = ada.json("logs", "--follow", sweep["id"], rc=1)["trials"]
    assert [trial["metrics"].get("loss") for trial in trials] == [None, None, 0.5, 1]
    assert f"{trials[2]['id']}  finished    2     1     0.5" in ada("logs", sweep["id"]).stdout
    low = lab.kubectl("-n vision get jobs -l kueue.x-k8s.io/priority-class=mlops-low -o name")
    assert all(trial["id"] in low for trial in trials)
    repeated = ada("--json", "run", "--detach", "--again", sweep["id"], "--at-most=1")
    assert "repeating 2 of its 4 runs" in repeated.stderr
    again = json.loads(repeated.stdout)
    wait_for(lambda: any(run["parent"] == again["id"] for run in ada.json("ps", "--all")["runs"]), 120, 1)
    ada("stop", again["id"])
    assert ada.json("ps")["runs"] == []


def test_a_sweep_with_a_wrong_image_ends(ada):
    failed = ada(
        "run", "--each=n=1..3", "--at-most=2", "--cpus=0.1", "--image=docker.io/library/None:1", "echo", "{n}", rc=1
    )
    assert "None:1 cannot be pulled" in failed.stderr
    assert ada.json("ps")["runs"] == []


def test_an_evicted_chain_finds_its_runs_again_and_stopping_it_stops_them(lab, ada):
    ada.write("outer.py", OUTER)
    outer = ada.json("run", "--detach", "--with-mlops", "--cpus=0.1", "python", "outer.py")["id"]
    wait_for(lambda: "long" in [run["name"] for run in ada.json("ps")["runs"]], 300, 3)
    lab.kubectl(f"-n vision delete pods -l mlops/id={outer}")
    wait_for(lambda: ada("logs", outer).stdout.count("does not start it again") == 2, 300, 3)
    assert len([run for run in ada.json("ps", "--all")["runs"] if run["parent"] == outer]) == 2
    ada("stop", outer)
    assert ada.json("ps")["runs"] == []


def test_a_run_that_misses_the_deadline_of_its_schedule_says_so(ada):
    ada("run", "--every=@monthly", "--deadline=40s", "--name=slow", "--cpus=0.1", "sleep", "900")
    assert "It reached its time limit" in ada("schedule", "slow", "--now", rc=124).stderr
    wait_for(lambda: (ada.json("schedule", "slow")["last"] or {}).get("exit_code") == 124, 30, 2)
    ada("stop", "slow", "--yes")


def test_a_schedule_does_not_overlap_itself_and_reports_a_missed_deadline(lab, ada):
    def last_time():
        listed = ada.json("ps")
        assert len([run for run in listed["runs"] if run["kind"] == "run"]) <= 1
        return listed["schedules"][0]["last"]

    ada("run", "--every=* * * * *", "--deadline=90s", "--name=late", "--cpus=0.1", "sleep", "900")
    wait_for(last_time, 240, 5)
    last = ada.json("schedule", "late", "--pause")["last"]
    assert last["exit_code"] == 124
    wait_for(lambda: ada.listed(last["id"])["reason"] == "It reached its time limit.", 30, 2)
    wait_for(lambda: series(lab, 'ALERTS{alertname="MlScheduleFailed",schedule="late"}'), 120, 3)
    ada("stop", "late", "--yes")


def test_a_schedule_fails_with_a_detached_run(ada):
    ada("run", "--every=@monthly", "--name=loose", "--cpus=0.1", "mlops run --detach --cpus 0.1 false")
    ada("schedule", "loose", "--now")
    wait_for(lambda: ada.json("schedule", "loose")["last"], 180, 3)
    assert "The detached run" in ada.json("schedule", "loose")["last"]["reason"]
    ada("stop", "loose", "--yes")


def test_a_schedule_outlives_the_deletion_of_its_first_run_and_is_late_if_it_cannot_start(lab, ada):
    def delete_first_run():
        (first,) = (
            run for run in ada.json("ps", "--all")["runs"] if run["kind"] == "schedule" and run["name"] == "kept"
        )
        login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
        asked = f"""-H 'X-MLFLOW-WORKSPACE: vision' --json '{{"run_id": "{first["run"]}"}}'"""
        ada.shell(f'curl -fsS {login} {asked} "$MLFLOW_TRACKING_URI/api/2.0/mlflow/runs/delete"')
        return first["run"]

    ada("run", "--every=@monthly", "--name=kept", "--cpus=0.1", "echo", "still here")
    run = delete_first_run()
    done = lab.json("ml", "collect", "--yes")
    assert (done["restored"], done["deleted"]["runs"]["count"]) == ([run], 0)
    assert ada("schedule", "kept", "--now").stdout.endswith("still here\n")

    lab.kubectl("-n vision create quota no-pods --hard=pods=0")
    try:
        lab.kubectl("-n vision create job scheduled-kept-1 --from=cronjob/scheduled-kept")
        # It would fire after 15 minutes.
        wait_for(lambda: series(lab, 'ALERTS{alertname="MlScheduleLate",namespace="vision",schedule="kept"}'), 180, 3)
    finally:
        ada("stop", "kept", "--yes")
        lab.kubectl("-n vision delete quota no-pods")


def test_a_schedule_retrains_and_releases_and_a_bad_model_is_rejected_and_reported(lab, ada, webhook):
    def set_data(factor):
        put = f"boto3.client('s3').put_object(Bucket='vision', Key='sales/factor', Body=b'{factor}')"
        ada.shell(f'python -c "import boto3; {put}"')

    def next_result():
        """Resumes the schedule for one time, while the endpoint is being called."""
        before, answers = ada.json("schedule", "nightly", "--resume")["last"], set()
        wait_for(lambda: ada.json("schedule", "nightly")["present"], 120, 2)
        wait_for(lambda: "nightly" in [run["name"] for run in ada.json("ps")["runs"]], 120, 2)
        ada("schedule", "nightly", "--pause")
        while (last := ada.json("schedule", "nightly")["last"]) == before:
            answers |= set(ada.shell(calls, rc=None).splitlines())
        return last, answers

    key, body = '"Authorization: Bearer $key"', """'{"dataframe_records": [{"size": 1}]}'"""
    calls = "key=$(mlops key shop); for _ in $(seq 120); do sleep 0.1; curl -s --cacert $AWS_CA_BUNDLE -w '\\n' "
    calls += f"-H {key} -H 'Content-Type: application/json' -d {body} https://shop-vision.{DOMAIN}/invocations; done"
    bob = Member.logged_in(lab, "bob", "operator", "--team", "vision")
    shutil.copy(ada.folder / "requirements.txt", bob.folder)
    bob.write("train.py", TRAIN)
    bob.write("nightly.sh", CHAIN)
    (bob.folder / "nightly.sh").chmod(0o755)
    set_data(2)
    bob("run", "--every", "0 3 1 1 *", "--name=nightly", "--time-zone=Europe/Berlin", "--cpus=0.1", "./nightly.sh")
    assert ada.json("ps")["schedules"][0]["next"].endswith("-01-01T03:00:00+01:00")
    assert f"https://shop-vision.{DOMAIN} serves" in ada("schedule", "nightly", "--now", timeout=1200).stdout
    ada("schedule", "nightly", "--pause")
    bob("run", "--every", "* * * * *", "--name=nightly", "--cpus=0.1", "./nightly.sh")
    assert lab.json("access", "revoke", "bob", "--yes")["leftovers"][0]["schedules"] == ["nightly"]

    set_data(3)
    last, answers = next_result()
    assert last["state"] == "finished" and "takes over" in ada("logs", last["id"]).stdout
    assert {json.loads(answer)["predictions"][0] for answer in answers} == {30, 20}

    set_data(0)
    last, answers = next_result()
    assert last["state"] == "failed" and "is rejected: it fails on" in ada("logs", last["id"]).stdout
    assert {json.loads(answer)["predictions"][0] for answer in (*answers, *ada.shell(calls).splitlines())} == {20}
    wait_for(lambda: webhook.has("MlScheduleFailed", path="/vision", schedule="nightly"), 300, 3)
    assert webhook.alerts("/speech") == []
    assert ada.json("stop", "nightly", "shop", "--yes") == {"nightly": "removed", "shop": "removed"}
    wait_for(lambda: not lab.kubectl("-n vision get cronjobs,secrets -l mlops/schedule -o name"), 60, 2)
