"""The advice after a failure, for the output of real programs where they are at hand."""

import subprocess
import sys
from dataclasses import replace

import pytest

from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.install import advice
from mlops_infra.pod.install.advice import Advice, explain_failure, last_output

RECIPE = Recipe(command=["train"], is_continued=True)
OLD = replace(RECIPE, tags={advice.OFFERED_AS_OF: "2023-07-24"})
UNOPENED = "cannot open shared object file: No such file or directory"
NO_KERNEL = "RuntimeError: CUDA error: no kernel image is available for execution on the device"
UNFIT = "with CUDA capability sm_{} is not compatible with the current PyTorch installation."
FILES = {"src/shop/a.py": "", "envs/crafter.py": "import crafter", "site-packages/broken.py": "len()", "a.py": ""}


@pytest.fixture(autouse=True)
def after(write, monkeypatch):
    folder = write(FILES)
    monkeypatch.setattr(advice, "CODE", folder)

    def run(code, recipe=RECIPE):
        write({"train.py": f"import os, subprocess, sys, traceback\n{code}\n"})
        variables = {"PATH": "/nowhere", "PYTHONPATH": str(folder / "site-packages")}
        command = [sys.executable, "-S", folder / "train.py"]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        return explain_failure(done.stderr, done.returncode, recipe, "")

    return run


@pytest.mark.parametrize(
    ("code", "option"),
    [
        ("import sklearn.svm", "Add --with scikit-learn."),
        ("import pytorch_lightning", "Add --with pytorch-lightning."),
        ("import core", "add --with PACKAGE."),
        ("os.execl('/bin/sh', 'sh', '-c', 'inhouse')", "--with PACKAGE."),
        ("import clip", "github.com/openai/CLIP"),
        ("import shop", "--env PYTHONPATH="),
        ("import a.compiled", "The project's a lacks it."),
        ("import pkg_resources", "--with 'setuptools<70'"),
        ("try: import yaml\nexcept ImportError: raise RuntimeError('no')", "--with pyyaml"),
        ("subprocess.run([sys.executable, '-S', '-m', 'wandb'], check=True)", "--with wandb"),
        ("subprocess.run(['ffprobe'])", "--with conda:ffmpeg"),
        ("subprocess.run('dot -V', shell=True, check=True)", "--with conda:graphviz"),
        ("os.execl('/bin/sh', 'sh', '-c', 'torchrun')", "--with torch."),
        ("os.execl('/bin/sh', 'sh', '-c', 'conda activate')", "leave out the calls of conda"),
        ("import ctypes; ctypes.CDLL('libGL.so.99')", "--with conda:libgl"),
    ],
)
def test_what_is_missing_is_named_with_its_option(after, code, option):
    assert option in after(code).remedy
    assert "--with" not in after(code, replace(RECIPE, image="own")).remedy


@pytest.mark.parametrize(
    ("output", "option"),
    [
        (f"render: error while loading shared libraries: libEGL.so.1: {UNOPENED}", "--with conda:libegl"),
        (f"ImportError: libcudart.so.11.0: {UNOPENED}", "--with conda:cudatoolkit=11"),
        (f"ImportError: libcuda.so.1: {UNOPENED}", "--gpus 1"),
        ("MissingCUDAException: CUDA_HOME does not exist", "--with conda:cuda-nvcc="),
        ("ImportError: libtorch_cpu.so: cannot enable executable stack", "--env GLIBC_TUNABLES="),
        ("ModuleNotFoundError: No module named 'google.colab'", "only in Colab"),
        ("  from google.colab import drive\nModuleNotFoundError: No module named 'google'", "only in Colab"),
        ("  from google.cloud import storage\nModuleNotFoundError: No module named 'google'", "google-cloud-storage."),
        ("  from azure.storage.blob import A\nModuleNotFoundError: No module named 'azure'", "azure-storage-blob."),
        ("  from google.protobuf import text\nModuleNotFoundError: No module named 'google'", "--with protobuf."),
        ("ModuleNotFoundError: No module named 'google.generativeai'", "--with google-generativeai."),
        ("ModuleNotFoundError: No module named 'win32com'", "only on Windows"),
        ("git: 'lfs' is not a git command. See 'git --help'.", "--with conda:git-lfs"),
        ("wandb.errors.UsageError: api_key not configured (no-tty). call wandb.login", "--secret WANDB_API_KEY"),
        ("UsageError: No API key configured. Use `wandb login` to log in.", "--secret WANDB_API_KEY"),
        ("huggingface_hub.errors.GatedRepoError: 401 Client Error.", "--secret HF_TOKEN"),
        ("OSError: Could not find kaggle.json. Make sure", "--secret KAGGLE_USERNAME --secret KAGGLE_KEY"),
        ("git.exc.InvalidGitRepositoryError: /work/code", "`git rev-parse HEAD` works"),
        ("CalledProcessError: Command '['git', 'diff']' returned non-zero exit status 129.", "rev-parse HEAD` works"),
        ("git@github.com: Permission denied (publickey).", "--secret GIT_TOKEN"),
        ("EOFError: EOF when reading a line", "Add -i"),
        ("bdb.BdbQuit", "Add -i"),
        ("make: cmake: No such file or directory", "--with cmake"),
        ("RuntimeError: Ninja is required to load C++ extensions", "--with ninja"),
        ("ImportError: \nIt needs more. Run `pip install 'accelerate>=0.26.0'`", "--with 'accelerate>=0.26.0'"),
        ("ImportError: Missing optional dependency 'openpyxl'.", "--with openpyxl"),
        ("[rank1]: ModuleNotFoundError: No module named 'imp'", "--python 3.11"),
        ("ModuleNotFoundError: No module named 'sklearn.grid_search'", "'scikit-learn==VERSION'"),
        ("RuntimeError: CUDA error: no kernel image is available", "--with 'torch<2.11'"),
        ("MlflowException: active experiment ID does not match environment run ID.", "--env MLFLOW_RUN_ID="),
        ("ValueError: No valid checkpoint found in output directory (outputs)", "get_last_checkpoint("),
        ("ERROR: /work/code is not a git repository", "core.no_scm"),
        ("ERROR: Only supported for Git repositories. If you're seeing this", "`dvc repro`"),
        ("jax.errors.JaxRuntimeError: RESOURCE_EXHAUSTED: Out of memory while trying", "smaller batches"),
        ("cupy.cuda.memory.OutOfMemoryError: Out of memory allocating 274,877,906,944 bytes", "smaller batches"),
        ("torch.AcceleratorError: CUDA error: device-side assert triggered", "CUDA_LAUNCH_BLOCKING=1"),
        ("torch.AcceleratorError: CUDA error: invalid device ordinal", "counts them from 0"),
        ("RuntimeError: No CUDA GPUs are available", "--gpus 1"),
        ("RuntimeError: Attempting to deserialize object on a CUDA device but torch", "map_location"),
        ("RuntimeError: unable to allocate shared memory(shm) for file </torch_1>: Resource", "DataLoader workers"),
        ("RestException: Changing param values is not allowed.", "--env MLFLOW_RUN_ID="),
    ],
)
def test_the_words_of_other_programs(output, option):
    assert option in explain_failure(output, 1, RECIPE, "580.1, 7.0, V100").remedy


@pytest.mark.parametrize(
    ("output", "problem"),
    [
        ("JaxRuntimeError: RESOURCE_EXHAUSTED: Failed to allocate request for 2GiB on device ordinal 0", "The GPU ran"),
        ("torch.OutOfMemoryError: Allocation on device", "The GPU ran"),
        (
            "ResourceExhaustedError: {{function_node Mul/device:GPU:0}} failed to allocate memory [Op:Mul]",
            "The GPU ran",
        ),
        ("OOM when allocating tensor with shape[9] on /task:0/device:GPU:0 by allocator GPU_0_bfc", "The GPU ran"),
        ("OOM when allocating tensor with shape[9] on /task:0/device:CPU:0 by allocator cpu", "main memory"),
        ("JaxRuntimeError: RESOURCE_EXHAUSTED: Out of memory allocating 4000000000000 bytes.", "main memory"),
        ("RuntimeError: Backend 'cuda' failed to initialize: no device", "needs a GPU"),
        ("RuntimeError: The NVIDIA driver on your system is too old (found version 12040).", "newer CUDA"),
        ("RuntimeError: unable to write to file </torch_7_12_0>: No space left on device (28)", "Its shared memory"),
        ("RuntimeError: Input type (torch.FloatTensor) and weight type (torch.cuda.FloatTensor) should", "devices"),
        ("RuntimeError: Input type (torch.cuda.FloatTensor) and weight type (torch.FloatTensor) should", "devices"),
    ],
)
def test_the_errors_of_gpus_and_memory_are_told_apart(output, problem):
    assert problem in explain_failure(output, 1, RECIPE, "").problem


@pytest.mark.parametrize(
    "output",
    [
        "sqlalchemy.exc.OperationalError: out of shared memory",
        "RuntimeError: Input type (torch.cuda.HalfTensor) and weight type (torch.cuda.FloatTensor) should be the same",
        "UserWarning: CUDA initialization: The NVIDIA driver on your system is too old",
    ],
)
def test_similar_words_with_another_cause_get_no_advice(output):
    assert not explain_failure(output, 1, RECIPE, "").problem


@pytest.mark.parametrize("code", ["import pkg_resources", "from os import gone", "os.gone", "import broken"])
def test_a_failed_import_offers_the_date_of_an_older_project(after, code):
    assert after(code, OLD).remedy.endswith("--as-of 2023-07-24.")
    assert "--as-of" not in after(code).remedy


def test_an_unknown_day_is_offered_only_for_what_looks_like_another_version(after):
    undated = replace(RECIPE, tags={advice.OFFERED_AS_OF: "YYYY-MM-DD"})
    for code in ("from os import gone", "raise ModuleNotFoundError(\"No module named 'sklearn.grid_search'\")"):
        assert after(code, undated).remedy.endswith("add --as-of YYYY-MM-DD, with a day on which it worked.")
    assert after("import sklearn", undated).remedy == "Add --with scikit-learn."


@pytest.mark.parametrize(
    ("log", "words"),
    [
        (NO_KERNEL, ["no code for the replica's GPU", "`mlops run --gpus 1 -- nvidia-smi", "torch<2.8", "jax[cuda12]"]),
        (f"Tesla P100 {UNFIT.format(60)}", ["no code for Tesla P100 (compute capability 6.0)", "--with 'torch<2.8'"]),
        (f"Tesla V100 {UNFIT.format(70)}\n{NO_KERNEL}", ["Tesla V100", "--with 'torch<2.11'"]),
        (f"NVIDIA B200 {UNFIT.format(100)}", ["NVIDIA B200", "--with 'torch>=2.8'"]),
        (f"NVIDIA A100 {UNFIT.format(80)}", ["NVIDIA A100", "--with 'torch>=1.13'"]),
    ],
)
def test_a_rejected_version_is_told_the_build_for_its_gpu(write, monkeypatch, log, words):
    monkeypatch.setattr(advice, "CONTROL", write({"log": f"UserWarning:\n{log}\nRuntimeError: later\n"}, "control"))
    release = replace(RECIPE, kind="release", gpus=1)
    remedy = advice.explain_packages("The new version is rejected: it has ended with 1 (Error).", release).remedy
    assert [word for word in words if word not in remedy] == []
    assert (
        advice.explain_packages("ModuleNotFoundError: No module named 'yaml'", release).remedy == "Add --with pyyaml."
    )


@pytest.mark.parametrize(
    "code",
    [
        "open('ffmpeg')",
        "from . import a",
        "try: import apex\nexcept ImportError: traceback.print_exc()\n1 / 0",
        f"sys.exit('W dlerror: libcudart.so.11.0: {UNOPENED}')",
    ],
)
def test_no_cause_is_named_without_evidence(after, code):
    assert after(code, OLD) == Advice()


def test_the_error_is_found_before_a_long_report_of_torchrun(tmp_path):
    start = b"Traceback (most recent call last):\n"
    text = start + b"ModuleNotFoundError: No module named 'cv2'\n" + start + b"frame\n" * 999 + b"ChildFailedError:\n"
    (tmp_path / "log").write_bytes(text)
    assert "opencv-python" in explain_failure(last_output(text[-4096:], tmp_path / "log"), 1, RECIPE, "").remedy


def test_error_804_is_explained_for_a_run_and_for_an_engine_that_was_rejected(tmp_path, monkeypatch):
    said = "RuntimeError: Error 804: forward compatibility was attempted on non supported HW"
    assert "libcuda is newer" in explain_failure(said, 1, RECIPE, "").problem
    monkeypatch.setattr(advice, "CONTROL", tmp_path)
    error = "RuntimeError: Engine core initialization failed."
    assert advice.explain_rejection(error, RECIPE, has_packages=False) is None
    (tmp_path / "log").write_text(said)
    assert "libcuda is newer" in advice.explain_rejection(error, RECIPE, has_packages=False).remedy


def test_a_run_with_a_gpu_is_not_told_to_ask_for_one():
    said = explain_failure("AssertionError: Torch not compiled with CUDA enabled", 1, replace(RECIPE, gpus=1), "")
    assert "for a CUDA" in said.remedy and "--gpus" not in said.remedy


def test_restored_checkpoints_of_a_trainer_are_unused_until_the_code_resumes(write):
    restored = {"outputs/checkpoint-80/trainer_state.json"}
    assert advice.has_unused_checkpoints(restored)
    assert not advice.has_unused_checkpoints({"outputs/trainer_state.json"})
    write({"src/fit.py": "trainer.train(resume_from_checkpoint=last)"})
    assert not advice.has_unused_checkpoints(restored)
