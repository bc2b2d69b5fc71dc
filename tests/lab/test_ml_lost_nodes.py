"""A run goes on elsewhere when its node is drained or loses power."""

import re
from pathlib import Path

import pytest
from conda_image import frameworks_image
from ml_site import wait_until_healthy
from platform_lab import wait_for
from run_programs import COUNTS, HALF_A_CHECKPOINT, pulled, started

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/programs/keeper/users_pods.py",
        "pod/jobs/objects.py",
        "pod/saving/rescue.py",
        "pod/saving/peers.py",
        "pod/saving/resume.py",
        "pod/saving/set_aside.py",
    ),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(three_workers):
    return three_workers


@pytest.mark.parametrize(("nodes", "loss"), [(1, "drain"), (2, "drain"), (1, "power")])
def test_a_run_goes_on_elsewhere_from_its_outputs(lab, ada, nodes, loss):
    ada.write("count.py", COUNTS)
    id_ = ada.json("run", "-d", "--nodes", nodes, "python", "count.py", "9999")["id"]
    ada.until_logged(id_, "step 40" if loss == "power" else "step 4")
    node = ada.nodes_of(f"mlops/id={id_}")[0]
    try:
        if loss == "drain":
            lab.kubectl(f"drain {node} --pod-selector mlops/id --delete-emptydir-data")
        else:
            lab("lab", "fail", "cable", node)
            lab("lab", "fail", "power", node)
        log = ada("logs", "-f", id_, timeout=300).stdout
        lab.kubectl(f"-n apps wait --for=condition=Complete job/run-{id_} --timeout=90s")
    finally:
        lab.kubectl(f"uncordon {node}") if loss == "drain" else lab("lab", "heal")
    assert len(re.findall(r"from [1-9]", log)) == nodes and f"again on {node}" not in log
    wait_until_healthy(lab)


def test_half_a_checkpoint_on_a_dead_node_replaces_nothing(lab, ada):
    ada.write("train.py", HALF_A_CHECKPOINT)
    id_ = started(ada, "--memory", "128M", "sh", "-c", "python train.py && true")
    (node,) = ada.nodes_of(f"mlops/id={id_}")
    try:
        lab("lab", "fail", "cable", node)
        lab("lab", "fail", "power", node)
        assert "with runs/checkpoint-1/state=1 runs/checkpoint-1/weights=1\n" in ada("logs", "-f", id_).stdout
    finally:
        lab("lab", "heal")
    wait_until_healthy(lab)


def test_the_files_of_a_node_that_returns_late_can_be_pulled_and_are_not_resumed(lab, ada):
    first = "echo 1 >outputs/saved; exec 3>~/notes.bin; echo two days of work >&3; sleep 25; echo ready; sleep 900"
    id_ = started(ada, "sh", "-c", f"if [ -e outputs/saved ]; then echo 2 >outputs/saved; else {first}; fi")
    (node,) = ada.nodes_of(f"mlops/id={id_}")
    try:
        lab("lab", "fail", "cable", node)
        lab("lab", "fail", "power", node)
        ada("logs", "-f", id_)
    finally:
        lab("lab", "heal")
    wait_until_healthy(lab)

    def late_names():
        return [one["name"] for one in ada.json("pull", id_, "--list")["snapshots"] if one["is_late"]]

    wait_for(late_names, 180, 5)
    (name,) = late_names()
    assert f"--snapshot {name}" in ada("pull", id_).stderr
    assert (ada.folder / f"outputs/{id_}/saved").read_text() == "2\n"
    ada("pull", id_, "--snapshot", name)
    assert (ada.folder / f"outputs/{id_}-{name}/home-files/notes.bin.partial").read_text() == "two days of work\n"
    assert "cannot be resumed" in ada("run", "--resume", id_, "--snapshot", name, rc=1).stderr
    ada.until_state(id_, "finished")
    ada("rm", id_, "--yes")
    assert "removed its files" in ada("pull", id_, "--snapshot", name, rc=1).stderr


def test_one_sharded_checkpoint_survives_an_eviction_and_a_power_cut(lab, ada):
    ada.write("train.py", (Path(__file__).parent / "trainings/with_distributed_checkpoint.py").read_text())
    words = ("--nodes=2", "--cpus=0.1", "--image", frameworks_image(), "/opt/conda/bin/python", "train.py")
    (expected,) = set(re.findall(r"weights \w{64}", ada("run", *words, "0", timeout=1200).stdout))
    id_ = ada.json("run", "-d", *words, "0.6")["id"]

    def wait_for_step(step):
        with ada.start("mlops", "logs", "-f", id_) as client:
            next(line for line in client.stdout if line.endswith(f"step {step} done\n"))
            client.kill()

    second = f"mlops/id={id_},batch.kubernetes.io/job-completion-index=1"
    wait_for_step(19)
    lab.kubectl(f"-n apps delete pod -l {second} --wait=false")
    wait_for_step(85)
    (node,) = ada.nodes_of(second)
    assert len(set(ada.nodes_of(f"mlops/id={id_}"))) == 2
    try:
        lab("lab", "fail", "cable", node)
        lab("lab", "fail", "power", node)
        log = ada("logs", "-f", id_, timeout=1200).stdout
    finally:
        lab("lab", "heal")
    # While MLflow is down with the node, the logs of earlier attempts follow the live one.
    starts = sorted(map(int, re.findall(r"(?m)^\[0\] from (\d+)", log)))
    assert len(starts) == 3 and 0 == starts[0] < starts[1] < starts[2] and expected in log, log
    assert pulled(ada, id_) == [
        f"checkpoints/step-120/{name}" for name in (".metadata", "__0_0.distcp", "__1_0.distcp")
    ]
    wait_until_healthy(lab)
