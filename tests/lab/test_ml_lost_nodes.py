"""A run goes on elsewhere when its node is drained or loses power."""

import re

import pytest
from ml_site import wait_until_healthy
from run_programs import COUNTS, HALF_A_CHECKPOINT, started

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("pod/jobs/objects.py", "pod/saving/resume.py"),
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
