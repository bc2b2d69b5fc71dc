"""What people type: commands, types of GPUs, names of runs, and what they leave to the project's defaults."""

import json
import os
import re
import shlex
import subprocess
import sys
from copy import deepcopy
from dataclasses import replace

import pytest
from stand_in_platform import stored_recipe

from mlops_infra.client.api import InfraError, Options
from mlops_infra.client.cli.commands import command_line
from mlops_infra.client.main import run as mlops
from mlops_infra.errors import ConfigError
from mlops_infra.pod.agent_steps.start_script import start_script
from mlops_infra.pod.common.tracking import tags_of
from mlops_infra.pod.jobs.objects import manifest

IN_IMAGE = Options(image="debian")
TASKS = '[tasks]\nprepare = "echo 1"\ntrain = {cmd = "python train.py", depends-on = ["prepare"], cwd = "src"}\n'


@pytest.mark.parametrize(
    ("typed", "started", "env"),
    [
        ("A=1 B= python train.py C=2", "python train.py C=2", {"A": "1", "B": ""}),
        ("'python a.py && python b.py'", "bash -c 'python a.py && python b.py'", {}),
        ("'./my script'", "'./my script'", {}),
        ("'poetry install && poetry run aihf'", "bash -c aihf", {}),
        ("poetry run aihf -n 1", "aihf -n 1", {}),
        ("A=1 conda run --no-capture-output -n ml python -V", "python -V", {"A": "1"}),
        ("pixi run train --lr 1", "bash -c '(echo 1) && cd src && python train.py --lr 1'", {}),
    ],
)
def test_a_command_as_a_readme_has_it(platform, client, write, typed, started, env):
    write({"my script": "", "pixi.toml": TASKS})
    run = client.run(shlex.split(typed))
    recipe = stored_recipe(platform, run)
    assert (recipe["command"], recipe["env"], shlex.split(run.command)) == (
        shlex.split(started),
        env,
        [re.sub("^([AB])=.*", r"\1=...", word) for word in shlex.split(typed)],
    )


@pytest.mark.parametrize(
    ("typed", "message"),
    [("A=1", "no command"), ("'python a.py WANDB_API_KEY=hidden'", "could read")],
)
def test_variables_alone_and_secrets_are_refused(client, typed, message):
    with pytest.raises(InfraError, match=message) as raised:
        client.run(shlex.split(typed))
    assert "hidden" not in raised.value.brief + raised.value.remedy


@pytest.mark.parametrize(("visible", "is_kept"), [("0,1", True), ("", True), ("2,3", False)])
def test_the_gpus_of_another_machine_are_not_chosen(platform, client, visible, is_kept):
    run = client.run([f"CUDA_VISIBLE_DEVICES={visible}", "true"], Options(gpus=2))
    assert (bool(stored_recipe(platform, run)["env"]), not client.said) == (is_kept, is_kept)


@pytest.mark.parametrize(("gpus", "is_set"), [(1, True), (2, False)])
def test_local_rank_is_set_only_for_one_gpu(platform, client, monkeypatch, tmp_path, gpus, is_set):
    run = client.run(["echo rank=$LOCAL_RANK"], replace(IN_IMAGE, gpus=gpus))
    platform.run_pod(run)
    agent = platform.agent
    agent.job.size = 2
    monkeypatch.setattr("mlops_infra.pod.agent_steps.start_script.CONTROL", tmp_path)
    assert ("LOCAL_RANK" in start_script(agent.order, agent.job, None, "10.0.0.1", is_new=True)) == is_set


@pytest.fixture
def mixed(platform):
    """Nodes with several types of GPUs."""
    plain = platform.kubernetes.pop("nodes/worker")
    for name, product, memory, resource in (
        ("a10", "NVIDIA-A10", "23028", "nvidia.com/gpu"),
        ("a100", "NVIDIA-A100-SXM4-40GB", "40960", "nvidia.com/gpu"),
        ("h100", "NVIDIA-H100-80GB-HBM3", "81559", "nvidia.com/gpu"),
        ("rtx", "NVIDIA-GeForce-RTX-4090", "24564", "nvidia.com/gpu"),
        ("t4", "Tesla-T4", "15360", "nvidia.com/gpu.shared"),
    ):
        node = deepcopy(plain)
        node["metadata"] |= {
            "name": name,
            "labels": {"nvidia.com/gpu.product": product, "nvidia.com/gpu.memory": memory},
        }
        node["status"]["allocatable"][resource] = node["status"]["allocatable"].pop("nvidia.com/gpu")
        platform.kubernetes[f"nodes/{name}"] = node
    board = {"json": json.dumps({"used": {"a100": {"nvidia.com/gpu": "1"}}})}
    platform.kubernetes("POST", "configmaps", manifest("ConfigMap", "mlops-queue", data=board))
    return platform


@pytest.mark.parametrize(
    ("gpus", "nodes", "models", "asked"),
    [
        (2, 1, "", {"nvidia.com/gpu": "2"}),
        ("H100:2", 1, "H100", {"nvidia.com/gpu": "2"}),
        ("a10", 1, "A10", {"nvidia.com/gpu": "1"}),
        ("rtx4090:1", 1, "GeForce", {"nvidia.com/gpu": "1"}),
        ("24G:1", 1, "A10 GeForce A100 H100", {"nvidia.com/gpu": "1"}),
        ("80GB:1", 1, "H100", {"nvidia.com/gpu": "1"}),
        ("40G:1", 2, "H100", {"nvidia.com/gpu": "1"}),
        ("shared:1", 1, "", {"nvidia.com/gpu.shared": "1"}),
    ],
)
def test_a_run_gets_the_gpus_that_it_names(mixed, client, gpus, nodes, models, asked):
    run = client.run(["true"], replace(IN_IMAGE, gpus=gpus, nodes=nodes))
    spec = mixed.kubernetes[f"jobs/{run.job}"]["spec"]["template"]["spec"]
    assert re.findall(r"NVIDIA-(\w+)", json.dumps(spec["affinity"])) == models.split()
    assert spec["containers"][1]["resources"]["limits"] == asked


@pytest.mark.parametrize("gpus", ["l4:1", "100G:1", "t4:1"])
def test_a_type_that_no_node_has_is_refused_with_the_list(mixed, client, gpus):
    with pytest.raises(InfraError, match="No node has a GPU") as raised:
        client.run(["true"], replace(IN_IMAGE, gpus=gpus))
    assert raised.value.details.splitlines()[:2] == ["2 x Tesla-T4 (15 GiB, shared)", "2 x NVIDIA-A10 (22 GiB)"]
    assert not mixed.mlflow.runs


def test_a_platform_without_labels_says_what_to_do(client):
    with pytest.raises(InfraError) as raised:
        client.run(["true"], replace(IN_IMAGE, gpus="h100:1"))
    assert "mlops-infra up" in raised.value.remedy


def test_the_list_has_types_memory_and_free_gpus(mixed, client, capsys):
    assert mlops(["ps", "--all"]) == 0
    assert re.search(r"NVIDIA-A100-SXM4-40GB +40 GiB +1 of 2\n", capsys.readouterr().out)


DEFAULTS = '[tool.mlops]\ngpus = 1\nmemory = "2G"\nwith = ["a"]\nenv = {A = "1", B = "1"}\n'


def test_the_projects_defaults_yield_to_what_is_typed(platform, client, write):
    write({"pyproject.toml": DEFAULTS})
    recipe = stored_recipe(platform, client.run(["true"], Options(gpus=0, packages=["b"], env={"B": "2"})))
    assert (recipe["gpus"], recipe["memory"], recipe["env"]) == (0, "2Gi", {"A": "1", "B": "2"})
    assert recipe["needs"]["packages"] == ["a", "b"] and client.said[0] == "from [tool.mlops]: memory = 2G, with, env"
    assert stored_recipe(platform, client.run(["true"], IN_IMAGE))["needs"] is None


@pytest.mark.parametrize(
    "line", ["gpu = 1", 'secret = ["HOME"]', "gpus = true", 'with = "a"', "with = 1", "python = 3.10", "memory = 16"]
)
def test_a_wrong_default_names_its_file(client, write, line):
    write({"pyproject.toml": f"[tool.mlops]\n{line}"})
    with pytest.raises(ConfigError, match=r"\[tool.mlops\] in .*pyproject.toml"):
        client.run(["true"])


def test_a_name_stands_for_the_id(platform, client):
    first = client.run(["true"], replace(IN_IMAGE, name="exp-20260101"))
    assert (client.get("exp-20260101").id, platform.mlflow.runs[0]["info"]["run_name"]) == (first.id, "exp-20260101")
    second = client.run(again="exp-20260101")
    with pytest.raises(InfraError, match="Several runs"):
        client.stop("exp-20260101")
    client.stop(first)
    assert client.stop("exp-20260101").id == second.id == client.get("exp-20260101").id


def test_logs_and_pull_take_the_projects_last_run(platform, client, write, monkeypatch, capsys):
    monkeypatch.chdir(write({}))
    assert mlops(["logs"]) == 64
    assert mlops(["run", "-d", "--image=debian", "echo said | tee outputs/file"]) == 0
    run = client.get(capsys.readouterr().out.strip())
    platform.run_pod(run)
    capsys.readouterr()
    assert (mlops(["logs"]), mlops(["pull"])) == (0, 0)
    assert capsys.readouterr().out == f"said\noutputs/{run.id}/file\n"
    monkeypatch.chdir(write({}, "other"))
    assert mlops(["pull"]) == 64


@pytest.mark.parametrize("command", command_line().commands)
def test_the_help_shows_no_types_of_python(capsys, command):
    assert mlops([command, "--help"]) == 0
    assert not re.search(r"<[a-z][^>]*>", capsys.readouterr().out)


def test_bash_completes_commands_and_options():
    def completed(line):
        asked = {"_MLOPS_COMPLETE": "complete_bash", "COMP_WORDS": line, "COMP_CWORD": str(line.count(" "))}
        return subprocess.check_output([sys.executable, "-m", "mlops_infra.client"], env=os.environ | asked, text=True)

    assert (completed("mlops no"), completed("mlops run --gp")) == ("notebook\n", "--gpus\n")


@pytest.mark.parametrize(
    ("typed", "source"),
    [
        ("python src/train.py -m a.py", "src/train.py"),
        ("'cd src && python train.py'", "src/train.py"),
        ("python -m tool --config src/train.py", None),
    ],
)
def test_mlflow_shows_the_script_as_the_source(platform, client, write, typed, source):
    write({"src/train.py": ""})
    run = client.run(shlex.split(typed), IN_IMAGE)
    assert tags_of(platform.mlflow.runs[int(run.run, 16)]).get("mlflow.source.name") == source
