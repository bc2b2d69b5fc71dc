"""Libraries that start their own MLflow runs. tests/lab/test_ml_advice.py has the real MLflow."""

import subprocess
import sys

import pytest

from mlops_infra.client.project.experiment import own_experiment
from mlops_infra.client.project.tree import read_tree
from mlops_infra.pod.install.mlflow_runs import hook_environment, hook_image

LIBRARY = "lib/python3.13/site-packages"
FLUENT = """\
import os
from types import SimpleNamespace

def start_run(run_id=None, elsewhere=False, nested=False):
    run_id = run_id or os.environ.pop("MLFLOW_RUN_ID", None)
    if run_id and elsewhere:
        raise ValueError("active experiment ID does not match environment run ID")
    if elsewhere == "by name" and "MLFLOW_EXPERIMENT_ID" in os.environ:
        raise ValueError("it does not match the experiment id")
    info = SimpleNamespace(run_id=run_id or os.environ.get("NEW", "new"), experiment_id="8" if elsewhere else "7")
    return Run(info)

def set_tag(key, value):
    print(f"{key}={value}")

class Run:
    def __init__(self, info):
        self.info = info

    def __str__(self):
        return self.info.run_id
"""
"""A stand-in for MLflow, whose new runs are named by the variable NEW."""
CALLBACK = b"from optuna.integration.mlflow import MLflowCallback\n"


@pytest.mark.parametrize(
    ("calls", "runs"),
    [
        ("start_run(), start_run()", "ours new"),
        ("start_run(elsewhere=True), start_run()", "new new"),
        ("start_run(run_id='ours', elsewhere=True)", "new"),
        ("start_run(), start_run(elsewhere='by name')", "ours new"),
        ("start_run('theirs', elsewhere=True)", ""),
    ],
)
def test_only_a_refusal_of_our_variables_is_repeated_without_them(process, calls, runs):
    assert process(calls) == runs


@pytest.fixture
def process(write):
    """Runs one process of a command, and returns what it prints."""
    folder = write({
        f"{LIBRARY}/mlflow/tracking/fluent.py": FLUENT,
        f"{LIBRARY}/accelerate/tracking.py": "def track(start_run): return start_run(run_id='ours')",
        f"{LIBRARY}/torch/multiprocessing/spawn.py": "def _wrap(fn, i): return fn()",
    })  # fmt: skip
    hook_environment(folder, folder, "ours", "7")

    def run(calls="start_run()", **variables):
        code = (
            f"import site; site.addsitedir({LIBRARY!r}); from mlflow.tracking.fluent import start_run; "
            f"from accelerate.tracking import track; from torch.multiprocessing.spawn import _wrap; print({calls})"
        )
        variables |= {"MLFLOW_RUN_ID": "ours", "MLFLOW_EXPERIMENT_ID": "7"}
        command = [sys.executable, "-S", "-c", code]
        done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
        return " ".join(done.stdout.split())

    return run


def test_later_trainings_get_child_runs_unless_the_program_names_ours(process):
    assert process() == "ours"
    assert process(NEW="second") == "mlops.training=2 mlflow.parentRunId=ours second"
    assert process("start_run('ours')") == "ours"
    assert process("track(start_run)", NEW="third") == "mlops.training=3 mlflow.parentRunId=ours third"
    assert process("start_run(elsewhere=True)", NEW="fourth") == "mlops.training=4 fourth"


def test_the_folds_within_a_run_that_the_program_has_named_get_their_own(process):
    assert process("start_run('ours'), start_run(nested=True), start_run(nested=True)") == "ours new new"
    assert process("start_run('ours'), start_run(), start_run()") == "ours ours new"


def test_the_ranks_of_each_training_share_its_run(process):
    def training(name):
        return [process(MASTER_PORT="29500", RANK=rank, NEW=f"{name}-{rank}").split()[-1] for rank in "10"]

    assert training("first") == ["ours", "ours"]
    assert training("second") == ["second-1", "second-1"]
    assert [process(f"_wrap(start_run, {rank})", NEW=f"spawned-{rank}").split()[-1] for rank in (0, 1)] == [
        "spawned-0",
        "spawned-0",
    ]


def test_the_python_of_an_image_gets_the_hook_and_keeps_its_own_sitecustomize(write):
    folder = write({"site/mlflow/tracking/fluent.py": FLUENT, "site/sitecustomize.py": "print('of the image')"})
    train = f"{sys.executable} -c 'from mlflow.tracking.fluent import start_run; print(start_run())'"
    script = "\n".join([*hook_image(folder, "ours", "7"), train, train])
    variables = {"MLFLOW_RUN_ID": "ours", "PYTHONPATH": str(folder / "site")}
    lines = subprocess.check_output(["/bin/sh", "-c", script], env=variables, text=True).splitlines()
    assert (lines[:3], lines[-1]) == (["of the image", "ours", "of the image"], "new")


@pytest.mark.parametrize(
    ("files", "experiment"),
    [
        ({"train.py": CALLBACK}, None),
        ({"train.py": CALLBACK + b"import os, mlflow"}, ""),
        ({"train.py": b"from transformers.integrations import MLflowCallback", "search.py": CALLBACK}, ""),
    ],
)
def test_the_first_trial_of_optuna_does_not_take_the_run(tmp_path, files, experiment):
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    assert own_experiment(read_tree(tmp_path), ["python", "train.py"]) == experiment
