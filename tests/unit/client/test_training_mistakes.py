"""Commands that would train wrongly, and what `mlops` and its agent do about them."""

from pathlib import Path

import pytest

from mlops_infra.client.api import InfraError, Options
from mlops_infra.pod.contract.load import GpuLoad
from mlops_infra.pod.install import dvc
from mlops_infra.pod.measuring.samples import Sample

TWO_NODES = Options(image="a", nodes=2)
TRAINER = "from transformers import Trainer\nTrainer(model).train({})\n"


@pytest.mark.parametrize(
    "command",
    [
        "torchrun --standalone train.py",
        "python -m torch.distributed.run --nproc-per-node 2 --standalone train.py",
        "cd . && uv run /opt/bin/torchrun --nnodes 1 train.py",
        "bash train.sh",
    ],
)
def test_a_launcher_for_one_node_is_refused_on_two(client, write, command):
    write({"train.py": "", "train.sh": "for s in 1 2; do\n torchrun $ARGS \\\n --standalone train.py\ndone\n"})
    with pytest.raises(InfraError, match=r"--nodes 2 cannot be combined with --(standalone|nnodes 1) in"):
        client.run([command], TWO_NODES)


@pytest.mark.parametrize(
    "command", ["torchrun --nnodes=2 train.py --standalone", "if false; then torchrun --standalone train.py; fi"]
)
def test_the_option_of_the_script_and_a_branch_for_one_node_are_allowed(client, write, command):
    write({"train.py": ""})
    assert client.prepare_run([command], TWO_NODES, again="", resume="").recipe.nodes == 2


def test_a_run_on_one_node_is_not_repeated_on_two(platform, client, write):
    write({"train.sh": "torchrun --standalone train.py"})
    run = client.run(["sh", "train.sh"], Options(image="a"))
    platform.run_pod(run)
    with pytest.raises(InfraError, match=r"--standalone in line 1 of train\.sh"):
        client.run(options=Options(nodes=2), again=run.id)


@pytest.mark.parametrize(("arguments", "is_said"), [("", True), ("resume_from_checkpoint=last", False)])
def test_a_trainer_that_never_resumes_is_named_before_the_run(client, write, arguments, is_said):
    write({"train.py": TRAINER.format(arguments)})
    client.run(["python", "train.py"], Options(image="a"))
    assert any("get_last_checkpoint" in notice for notice in client.said) == is_said


def test_dvc_gets_its_setting_outside_the_project_and_only_in_its_projects(write, monkeypatch):
    code = write({"pipeline/.dvc/config": "", "pipeline/src/train.py": "", "other/train.py": ""})
    monkeypatch.setattr(dvc, "CODE", code)
    monkeypatch.setattr(dvc, "CONTROL", write({}, "control"))
    assert dvc.configure_dvc("other") == []
    (line,) = dvc.configure_dvc("pipeline/src")
    assert "no_scm = true" in Path(line.rpartition("=")[2], "config").read_text()
    assert (code / "pipeline/.dvc/config").read_text() == ""


@pytest.mark.parametrize(
    ("cpus", "load", "shares_gpu", "is_busy"),
    [(0.01, 0, False, False), (0.5, 0, False, True), (0.01, 0.3, False, True), (0.01, 0.3, True, False)],
)
def test_a_notebook_computes_with_its_cpus_or_with_its_own_gpu(cpus, load, shares_gpu, is_busy):
    assert Sample(0, (GpuLoad("a", load, 0, 0),), cpus).is_busy(shares_gpu=shares_gpu) == is_busy
