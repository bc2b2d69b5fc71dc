"""Scratch data is saved, and what a rule of ours leaves unsaved can be fetched from its node by an operator."""

import json
from dataclasses import replace

import pytest
from ml_platforms import NODE
from platform_lab import wait_for
from run_programs import pulled, started
from workbench_site import Member

from mlops_infra.phases.addon.team_volumes import RUN_FOLDERS
from mlops_infra.pod.contract.names import NOTES_MAP

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "client/project/ignore_files.py",
        "client/runs/leftover_sender.py",
        "client/runs/pull_unsaved.py",
        "client/runs/remove.py",
        "client/runs/resume_conflicts.py",
        "client/runs/sender_pod.py",
        "pod/contract/credentials.py",
        "pod/node_cache/leftover_pruning.py",
        "pod/node_cache/leftovers.py",
        "pod/saving",
    ),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_an_unsent_folder_and_a_named_path_in_tmp_are_pulled_and_resumed(ada):
    ada.write(".mlopsignore", "/checkpoints/\n")
    ada.write("config", "wrong\n")
    ada.write(
        "train.sh",
        """
        mkdir -p checkpoints "$1" "$TMPDIR"
        echo best >checkpoints/best.pt
        echo step >"$1/state"
        head -c 70000000 /dev/urandom >"$1/large"
        echo temporary >"$TMPDIR/a"
        echo seed >>config
        """,
    )
    run = ada.json("run", "--env=TMPDIR=/tmp/own", "sh", "train.sh", "/tmp/model")["id"]
    assert pulled(ada, run) == ["checkpoints/best.pt", "config", "tmp-files/model/large", "tmp-files/model/state"]
    ada.write("config", "right\n")
    show = ("--", "cat", "config", "checkpoints/best.pt", "/tmp/model/state")
    assert "changed both here and in" in ada("run", "--resume", run, *show, rc=1).stderr
    assert "right\nbest\nstep\n" in ada("run", "--resume", run, "--overwrite", *show).stdout


def test_only_an_operator_fetches_what_stays_on_the_node(lab, ada):
    ada.write(
        "train.sh",
        """
        mkdir -p ~/results .cache /tmp/model
        echo $METRIC_KEY >~/results/progress.csv
        echo $TOKEN >~/results/args
        echo $TOKEN >~/.netrc
        head -c 30000000 /dev/zero >.cache/best.pt
        echo weights >/tmp/model/state
        """,
    )
    run = ada.json("run", "--secret=TOKEN", "--env=METRIC_KEY=val_loss", "sh", "train.sh")["id"]
    assert f"mlops pull {run} --unsaved" in ada("logs", "-f", run).stderr
    assert pulled(ada, run) == ["home-files/results/progress.csv"]
    wait_for(lambda: not lab.on(NODE, f"find {RUN_FOLDERS}/apps/*{run}* -name .netrc"), 90, 2)
    viewer = replace(Member.logged_in(lab, "scratch-viewer", "viewer"), folder=ada.folder)
    assert "Only an operator" in viewer("pull", run, "--unsaved", rc=1).stderr
    ada("pull", run, "--unsaved")
    folder = ada.folder / f"outputs/{run}-unsaved"
    assert (folder / "home-files/results/args").read_text() == "s3cr3t-of-the-shell\n"
    assert (folder / "project-files/.cache/best.pt").read_bytes() == bytes(30_000_000)
    assert (folder / "tmp-files/model/state").read_text() == "weights\n"
    wait_for(lambda: "unsaved-" not in lab.kubectl("-n apps get pods -o name"), 60, 2)


def test_a_result_with_a_secret_stays_on_the_node_until_the_run_is_removed(lab, ada):
    ada.write(
        "train.sh",
        """
        echo weights >outputs/model
        echo $TOKEN >outputs/args
        echo $MLFLOW_TRACKING_PASSWORD >outputs/login
        """,
    )
    said = ada("--json", "run", "--secret=TOKEN", "sh", "train.sh")
    run = json.loads(said.stdout)["id"]
    assert said.stderr.count("it has the value of TOKEN") == 1 and said.stderr.count(f"pull {run} --unsaved") == 1
    assert pulled(ada, run) == ["model"]
    listed = [file["path"] for file in ada.json("pull", run, "--unsaved", "--list")["files"]]
    assert listed == ["project-files/outputs/args", "project-files/outputs/login"]
    (file,) = ada.json("pull", run, "--unsaved", "outputs/args")["files"]
    assert (ada.folder / file).read_text() == "s3cr3t-of-the-shell\n"
    assert "fetching" not in ada("pull", run, "--unsaved", "outputs/args").stderr
    assert ada.json("rm", run, "--yes")["nodes"]
    wait_for(lambda: run not in lab.on(NODE, f"ls {RUN_FOLDERS}/apps"), 90, 2)
    wait_for(lambda: run not in lab.kubectl(f"-n apps get configmap {NOTES_MAP} -o json"), 60, 2)


def test_checkpoints_that_replace_each_other_are_saved_while_the_program_runs(ada):
    ada.write(
        "train.sh",
        """
        echo ready
        for step in $(seq 100); do
            mkdir outputs/checkpoint-$step
            echo $step >outputs/checkpoint-$step/model
            echo $step >outputs/checkpoint-$step/optimizer
            rm -rf outputs/checkpoint-$((step - 1))
            sleep 3
        done
        """,
    )
    run = started(ada, "sh", "train.sh")

    def has_whole_checkpoint():
        folders = [file["path"].partition("/")[0] for file in ada.json("pull", run, "--list")["files"]]
        return any(folders.count(folder) == 2 for folder in folders)

    try:
        wait_for(has_whole_checkpoint, 90, 3)
        assert ada.listed(run)["state"] == "running"
    finally:
        ada("stop", run)
