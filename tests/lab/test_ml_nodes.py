"""Runs with `--nodes`, and runs that need the GPUs of a certain node."""

import re

import pytest
from failure_site import configure
from ml_site import up
from platform_lab import wait_for
from workbench_site import ONE_REPLICA, WITH_GPUS

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/gpu/labels.py", "client/base/gpu_types.py", "client/base/room.py", "pod/common/program.py"
    ),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(three_workers):
    return three_workers


def test_a_run_on_more_nodes_than_have_gpus_is_refused(ada):
    assert "even empty nodes hold only 2" in ada("run", "--gpus", "2", "--nodes", "3", "true", rc=1, timeout=120).stderr


def test_a_run_says_why_it_waits_and_starts_when_another_is_stopped(ada):
    first = ada.json("run", "-d", "--gpus", "2", "--nodes", "2", "sh", "-c", "echo rank $RANK; exec sleep 600")["id"]
    ada.until_logged(first, "[1] rank 1")
    second = ada.json("run", "-d", "--gpus", "1", "echo", "mine")["id"]
    wait_for(lambda: "no node has any free" in ada.listed(second)["reason"], 30)
    ada("stop", first)
    assert ada("logs", "-f", second).stdout == "mine\n"


def test_a_failing_rank_ends_the_others(ada):
    ada("run", "--nodes", "2", "sh", "-c", "[ $RANK = 0 ] && exec sleep 600; exit 9", rc=9, timeout=120)


@pytest.mark.parametrize(("gpus", "rank"), [(1, "0"), (2, "none")])
def test_local_rank_is_set_only_for_one_gpu(ada, gpus, rank):
    said = ada("run", "--nodes=2", f"--gpus={gpus}", "--cpus=0.1", "echo rank=${LOCAL_RANK-none}").stdout
    assert re.findall(r"rank=(\w+)", said) == [rank, rank]


def test_a_run_lands_on_the_gpu_that_it_needs(lab, ada):
    lab.on("worker-2", "echo 'NVIDIA H100 80GB HBM3, 81559' >/etc/nvidia-stand-in")
    before = lab.config.read_text()
    try:
        up(lab)
        kinds = {kind["name"]: kind for kind in ada.json("ps", "--all")["gpus"]}
        assert len(kinds) == 2 and kinds["NVIDIA-H100-80GB-HBM3"]["memory"] == 81559
        total = kinds["NVIDIA-H100-80GB-HBM3"]["total"]
        first = ada("run", "--detach", f"--gpus=h100:{total}", "sleep", "300").stdout.strip()
        wait_for(lambda: ada.nodes_of(f"mlops/id={first}") == ["worker-2"])
        # The other node's GPUs are free, and too small.
        second = ada("run", "--detach", "--gpus=40G:1", "nvidia-smi").stdout.strip()
        wait_for(lambda: "GPU" in ada.listed(second)["reason"] and "0 of" in ada("ps", "--all").stdout, 60, 2)
        ada("stop", first)
        assert ada.json("logs", "--follow", second)["state"] == "finished"
        assert lab.kubectl(f"-n apps get pods -l mlops/id={second} -o jsonpath={{..nodeName}}").split()[0] == "worker-2"
        ada("serve", *ONE_REPLICA, "--gpus=h100:1", "--port=8000", "--", "python", "-m", "http.server")
        assert ada.nodes_of("app.kubernetes.io/name=serve-shop") == ["worker-2"]
        ada("stop", "shop", "--yes")
        assert "NVIDIA-H100-80GB-HBM3 (80 GiB)" in ada("run", "--gpus=a100:1", "true", rc=1).stderr
        sliced = {**WITH_GPUS[0], "gpu": {"vendor": "nvidia", "share": 2}}
        configure(lab.config, hosts={"workers": [sliced, *WITH_GPUS[1:]]})
        up(lab)
        wait_for(lambda: ", shared" in ada("ps", "--all").stdout, 120, 2)
        shared = ada.json("run", "--gpus=shared:1", "nvidia-smi")["id"]
        assert lab.kubectl(f"-n apps get pods -l mlops/id={shared} -o jsonpath={{..nodeName}}").split()[0] == "worker-1"
    finally:
        lab.config.write_text(before)
        lab.on("worker-2", "rm /etc/nvidia-stand-in")
        up(lab)
