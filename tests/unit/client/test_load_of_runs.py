"""A run's load from its agent to `mlops ps`, and a run that is stopped because its GPUs are idle."""

import json
import time
from dataclasses import replace

import pytest
from stand_in_platform import SETTINGS

from mlops_infra.client.api import Options
from mlops_infra.client.cli import screen
from mlops_infra.client.main import run as mlops
from mlops_infra.kube.cards import Card
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID, RANK, exit_code_of
from mlops_infra.pod.contract.load import LOAD, STOPPED_AS_IDLE, GpuLoad, Load, load_of
from mlops_infra.pod.measuring import monitor, samples

GIB = 2**30
REASON = "Its GPUs were idle for 2h while another run waited for them."
TRAIN = "echo kept >outputs/file; until [ -e ../end ]; do sleep 0.05; done"


def stop_as_idle(job):
    job["metadata"]["annotations"][STOPPED_AS_IDLE] = REASON
    job["status"]["conditions"] = [{"type": "FailureTarget", "status": "True", "reason": "DeadlineExceeded"}]


@pytest.fixture
def idle_run(platform, client, write, monkeypatch):
    """A run with one idle GPU, whose agent measures it all the time."""
    folder = write({"nvidia-smi": "#!/bin/sh\necho 'GPU-a, 0, 0, 1024'\n", "dev": ""}, "bin")
    (folder / "nvidia-smi").chmod(0o755)
    monkeypatch.setattr("os.defpath", f"{folder}:/usr/bin:/bin")
    monkeypatch.setattr(samples, "NETWORK", folder / "dev")
    monkeypatch.setattr(monitor, "_FIRST_AFTER", 0.01)
    monkeypatch.setattr(monitor, "_SAMPLE_EVERY", 0.01)
    monkeypatch.setattr(monitor, "site_settings", lambda: replace(SETTINGS, idle_gpus=2))
    return client.run(["sh", "-c", TRAIN], Options(gpus=1, image="debian"))


def test_an_idle_run_is_warned_and_ends_as_stopped_with_its_files(platform, client, idle_run, capsys):
    job = platform.kubernetes[f"jobs/{idle_run.job}"]

    def act_as_the_sidecar(method, what):
        load = load_of(platform.kubernetes.get(what, job)["metadata"].get("annotations", {}), time.time())
        if load and load.warned_seconds is not None and not job["status"]:
            assert load.idle_seconds >= 2
            stop_as_idle(job)
            platform.agent.job.stopping.set()
            platform.containers[0].terminate()

    platform.kubernetes.before = act_as_the_sidecar
    real_post = platform.mlflow.post

    def post(endpoint, **fields):
        act_as_the_sidecar("GET", f"pods/{platform.agent.job.pod_name}")
        return real_post(endpoint, **fields)

    platform.mlflow.post = post
    assert platform.run_pod(idle_run) == 143
    record = platform.mlflow.runs[0]
    assert record["info"]["status"] == "KILLED" and exit_code_of(job) == 1
    assert "system/gpu_0_utilization_percentage" in {point["key"] for point in record["data"]["metrics"]}
    capsys.readouterr()
    assert mlops(["logs", "-f", idle_run.id]) == 1
    log, said = capsys.readouterr()
    warning, used, reason = log.splitlines()[-3:]
    assert "have been idle" in warning and used.startswith("mlops: used: GPU 0% busy") and reason == f"mlops: {REASON}"
    assert f"{idle_run.id} was stopped" in said and f"--resume {idle_run.id}" in said and "kept 1 file" in said
    assert "time limit" not in said and "failed" not in said
    with_job = client.wait(idle_run)
    del platform.kubernetes[f"jobs/{idle_run.job}"]
    for run in (with_job, client.get(idle_run)):
        assert (run.state, run.exit_code, run.reason) == ("stopped", 1, REASON)


def test_a_run_succeeds_although_its_load_cannot_be_stored(platform, client, idle_run, tmp_path):
    refused = []

    def refuse(method, what):
        if method == "PATCH" and what.startswith("pods/"):
            refused.append(what)
            if len(refused) == 3:
                (tmp_path / "node/runs" / platform.agent.job.pod_name / "work/end").touch()
            raise RequestError("", 0, "timed out")

    real_post = platform.mlflow.post
    platform.mlflow.post = lambda endpoint, **fields: 1 / 0 if "batch" in endpoint else real_post(endpoint, **fields)
    platform.kubernetes.before = refuse
    assert platform.run_pod(idle_run) == 0 and client.get(idle_run).state == "finished"


def test_the_annotation_alone_stops_nothing(platform, client):
    run = client.run(["true"], Options(image="debian"))
    job = platform.kubernetes[f"jobs/{run.job}"]
    job["metadata"]["annotations"][STOPPED_AS_IDLE] = REASON
    assert not client.get(run).has_ended
    assert platform.run_pod(run) == 0
    stop_as_idle(job)
    assert client.get(run).state == "finished"


def add_pod(platform, run, rank, node, load):
    metadata = {"name": f"pod-{rank}", "labels": {ID: run.id}, "annotations": {RANK: str(rank), LOAD: load}}
    pod = {"metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": "Running"}}
    platform.kubernetes[f"pods/pod-{rank}"] = pod
    platform.kubernetes[f"jobs/{run.job}"]["status"]["ready"] = 1


def listed(capsys, *options):
    capsys.readouterr()
    assert mlops(["ps", "--json", *options]) == 0
    return json.loads(capsys.readouterr().out)


@pytest.fixture
def load():
    return Load(int(time.time()), (GpuLoad("a", 0.8, 7 * GIB, 80 * GIB),), 1.5, GIB)


@pytest.fixture
def on_two_nodes(platform, client):
    platform.kubernetes["nodes/second"] = platform.kubernetes["nodes/worker"] | {"metadata": {"name": "second"}}
    return client.run(["python", "train.py"], Options(gpus=1, nodes=2, image="debian"))


def test_ps_has_the_figures_of_all_ranks_or_none(platform, on_two_nodes, load, capsys):
    add_pod(platform, on_two_nodes, 1, "gpu-a", load.to_json())
    for unusable in ("{", replace(load, time=1).to_json()):
        add_pod(platform, on_two_nodes, 0, "gpu-b", unusable)
        (run,) = listed(capsys)["runs"]
        assert (run["node"], run["gpu_load"], run["cpus_used"], run["is_idle"]) == ("gpu-b,gpu-a", None, None, False)
    idle = replace(load, gpus=(GpuLoad("b", 0, 0, 80 * GIB),), idle_seconds=7200, warned_seconds=0)
    add_pod(platform, on_two_nodes, 0, "gpu-b", idle.to_json())
    platform.kubernetes.requests.clear()
    (run,) = listed(capsys)["runs"]
    figures = {"gpu_load": 0.4, "gpu_memory": 7 * GIB, "gpu_memory_total": 160 * GIB, "cpus_used": 3}
    figures |= {"memory_used": 2 * GIB, "idle_seconds": 0, "is_idle": False}
    assert figures.items() <= run.items() and platform.kubernetes.requests.count("GET pods") == 1
    add_pod(platform, on_two_nodes, 1, "gpu-a", idle.to_json())
    (run,) = listed(capsys)["runs"]
    assert run["is_idle"] and run["reason"].startswith("its GPUs have been idle for 2h")


@pytest.mark.parametrize(("node", "count"), [("gpu", 2), ("gpu-server-17.lab.example", 3)])
def test_ps_fits_80_columns(platform, client, load, monkeypatch, capsys, node, count):
    run = client.run(["python", "train.py", "--epochs=100", "--batch=64"], Options(gpus=1, image="debian"))
    add_pod(platform, run, 0, node, load.to_json())
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(screen, "is_terminal", lambda _: True)
    capsys.readouterr()
    assert mlops(["ps"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == count and max(map(len, lines)) <= 80
    assert lines[1].split()[4:8] == [node, "1", "80%", "7/80G"] and "python train.py" in lines[-1]


def test_ps_all_names_a_gpu_that_is_busy_outside_any_pod(platform, client, monkeypatch, capsys):
    assert len(listed(capsys, "--all")["cards"]) == 0
    free = Card("worker", 0, "H100", is_in_service=True, is_shared=False)
    busy = replace(free, index=1, load=0.9, memory_used=GIB, memory_total=80 * GIB, is_busy_outside=True)
    monkeypatch.setattr("mlops_infra.client.base.cards.cards_of", lambda *_: [free, busy])
    assert [card["is_busy_outside"] for card in listed(capsys, "--all")["cards"]] == [False, True]
    assert mlops(["ps", "--all"]) == 0
    assert " ".join(capsys.readouterr().out.splitlines()[-1].split()) == "worker 1 90% 1/80G it is busy outside any pod"
