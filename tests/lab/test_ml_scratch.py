"""Scratch data is saved, and what a rule of ours leaves unsaved can be fetched from its node by an operator."""

from dataclasses import replace

import pytest
from ml_platforms import NODE
from platform_lab import wait_for
from run_programs import pulled
from workbench_site import Member

from mlops_infra.phases.addon.team_volumes import RUN_FOLDERS

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "client/project/ignore_files.py",
        "client/runs/leftover_sender.py",
        "client/runs/pull_unsaved.py",
        "client/runs/resume_conflicts.py",
        "pod/contract/credentials.py",
        "pod/node_cache/leftover_pruning.py",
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
