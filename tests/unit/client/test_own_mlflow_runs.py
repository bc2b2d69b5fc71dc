"""Libraries that start their own MLflow runs. tests/lab/test_ml_advice.py has the real MLflow."""

import subprocess
import sys

import pytest

from mlops_infra.client.project.experiment import own_experiment
from mlops_infra.client.project.tree import read_tree
from mlops_infra.pod.install.mlflow_runs import allow_own_runs

LIBRARY = "lib/python3.13/site-packages"
FLUENT = """\
import os

def start_run(run_id=None, elsewhere=False):
    run_id = run_id or os.environ.pop("MLFLOW_RUN_ID", None)
    if run_id and elsewhere:
        raise ValueError("active experiment ID does not match environment run ID")
    if elsewhere == "by name" and "MLFLOW_EXPERIMENT_ID" in os.environ:
        raise ValueError("it does not match the experiment id")
    return run_id or "new"
"""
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
def test_only_a_refusal_of_our_variables_is_repeated_without_them(write, calls, runs):
    folder = write({f"{LIBRARY}/mlflow/tracking/fluent.py": FLUENT})
    allow_own_runs(folder, "ours", "7")
    code = f"import site; site.addsitedir({LIBRARY!r}); from mlflow.tracking.fluent import start_run; print({calls})"
    variables = {"MLFLOW_RUN_ID": "ours", "MLFLOW_EXPERIMENT_ID": "7"}
    command = [sys.executable, "-S", "-c", code]
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
    assert done.stdout.strip() == runs, done.stderr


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
