"""The program with which `smoke --ml` tries GPUs, here on CPUs with the real PyTorch."""

import os
import shutil
import subprocess

import pytest

from mlops_infra.client.self_test_gpus import PROGRAM

pytestmark = [pytest.mark.long, pytest.mark.tools, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Returns a function that runs a command beside the program, with conda-forge's PyTorch."""
    if not shutil.which("micromamba"):
        pytest.skip("micromamba is needed for conda-forge's PyTorch")
    folder = tmp_path_factory.mktemp("torch")
    root = folder / "environment"
    subprocess.run(
        ["micromamba", "create", "-qy", "-p", root, "-c", "conda-forge", "pytorch=*=cpu_generic*"], check=True
    )
    (folder / "gpu_check.py").write_text(PROGRAM)
    variables = {
        "PATH": f"{root}/bin:{os.environ['PATH']}",
        "TORCHINDUCTOR_CACHE_DIR": str(folder / "compiled"),
        "TORCHINDUCTOR_COMPILE_THREADS": "1",
        "GLOO_SOCKET_IFNAME": "lo",
        # A run gets its number of processes in this way.
        "PET_NPROC_PER_NODE": "2",
        "PET_LOCAL_ADDR": "127.0.0.1",
    }
    yield lambda *words: subprocess.run(words, cwd=folder, env=variables, capture_output=True, text=True, check=False)
    shutil.rmtree(root)


@pytest.mark.parametrize(
    ("check", "seen"),
    [("multiply", "PyTorch 2."), ("load", "4 batches from 2 workers"), ("compile", "forward and backward")],
)
def test_a_check_of_one_process_passes(run, check, seen):
    done = run("python", "gpu_check.py", check, "cpu")
    assert done.returncode == 0 and f"passed: {seen}" in done.stdout, done.stderr


def test_two_processes_reduce(run):
    done = run("torchrun", "gpu_check.py", "all-reduce", "cpu", "2")
    assert done.returncode == 0 and "passed: gloo with a world size of 2" in done.stdout, done.stderr


def test_the_log_of_a_failed_all_reduce_ends_with_the_reason(run):
    done = run("torchrun", "gpu_check.py", "all-reduce", "cpu", "8")
    assert done.returncode and "passed" not in done.stdout
    assert "has started 2 processes instead of 8" in "\n".join(done.stderr.splitlines()[-10:])
