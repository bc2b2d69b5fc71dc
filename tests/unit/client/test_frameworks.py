"""Whether installed frameworks can use the GPUs. Each is a stand-in with the files in which the real one says so."""

import subprocess

import pytest

from mlops_infra.pod.common.program import GPU_QUERY
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.install import frameworks
from mlops_infra.pod.install.cuda import Gpu, check_driver, gpus_in, newest_cuda

P40 = "580.95.05, 6.1, Tesla P40\n"
V100 = "580.95.05, 7.0, Tesla V100\n"
L4 = "580.95.05, 8.9, NVIDIA L4\n"
H100 = "580.95.05, 9.0, NVIDIA H100\n"
B200 = "570.10, 10.0, NVIDIA B200\n"
CUDNN = "nvidia-cudnn-cu12==9\n"
CUDA_13 = "nvidia-cudnn-cu13==9\n"


def torch(targets):
    version = "__version__ = '2.0'\ncuda: Optional[str] = '12'\n"
    return {"torch/version.py": version, "torch/lib/libtorch_python.so": f"\0sm_10\0{targets}\0"}


def tensorflow(cuda):
    facts = [("cuda_version", cuda), ("cudnn_version", "8"), ("is_cuda_build", bool(cuda))]
    return {"tensorflow/python/platform/build_info.py": f"build_info = collections.OrderedDict({facts})"}


NEW_TORCH = torch("sm_75 sm_80 sm_86 sm_90 sm_100 sm_120")
OLD_TORCH = torch("sm_37 sm_50 sm_60 sm_70 sm_75 sm_80 sm_86")
CPU_TORCH = {"torch/version.py": "cuda: Optional[str] = None\n"}
NEW_TENSORFLOW = {
    "tensorflow/python/platform/build_info.py": "[('is_cuda_build', True)]",
    "tensorflow-2.dist-info/METADATA": 'Requires-Dist: nvidia-cudnn-cu12; extra == "and-cuda"',
}
JAX = {"jaxlib/version.py": "", "jax-1.dist-info/METADATA": "Provides-Extra: cuda12\nProvides-Extra: cuda13\n"}


@pytest.fixture
def notices(write, monkeypatch):
    def check(files, locked, report):
        library = write({"code/train.sh": "python train.py", **files})
        monkeypatch.setattr(frameworks, "CODE", library / "code")
        said = []
        frameworks.check_frameworks(library, locked, report, Recipe(command=["sh", "train.sh"]), said.append)
        return "".join(said)

    return check


@pytest.mark.parametrize(
    ("files", "locked", "report", "problem", "remedy"),
    [
        (CPU_TORCH, "", L4, "torch is built for the CPU", "from PyPI"),
        (JAX, "", "", "JAX is installed without CUDA", "--with 'jax[cuda12]'"),
        (JAX, "jax-cuda12-plugin==1\n", L4, "without CUDA", "--with 'jax[cuda12]'"),
        (JAX, "https://x/jaxlib-0.4-cpu_py3.conda\n", L4, "without CUDA", "conda:jaxlib=*=cuda*"),
        (JAX, f"jax-cuda13-plugin==1\n{CUDA_13}", V100, "V100 .* too old", "jax[cuda12]"),
        (JAX | CPU_TORCH | {"code/a.py": "import jax"}, "", L4, "^The project's JAX", "jax[cuda12]"),
        (tensorflow("12.5.1"), "", L4, "TensorFlow is installed without", "--with 'tensorflow[and-cuda]'"),
        (tensorflow("11.8"), "", L4, "without CUDA", "--with conda:cudatoolkit=11.8 --with conda:cudnn=8"),
        (tensorflow(""), "tensorflow-cpu==2\n", L4, "for the CPU", "in place of tensorflow-cpu"),
        (NEW_TORCH, CUDA_13, L4 + V100, r"V100 \(compute capability 7.0\) is too old", "--with 'torch<2.11'"),
        (NEW_TORCH, CUDA_13, P40, "too old", "--with 'torch<2.8'"),
        (OLD_TORCH, CUDNN, H100, "H100 .* too new", "--with 'torch>=2.1'"),
        (OLD_TORCH, CUDNN, B200, "too new", "--with 'torch>=2.8,<2.11'"),
        (torch("sm_60 sm_70"), "", L4, "too new", "--with 'torch>=1.13'"),
    ],
)
def test_no_gpu_is_held_in_vain(notices, files, locked, report, problem, remedy):
    with pytest.raises(RunError, match=problem) as raised:
        notices(files, locked, report)
    assert remedy in raised.value.remedy


@pytest.mark.parametrize(
    ("files", "locked", "report"),
    [
        ({}, "", V100),
        (OLD_TORCH, CUDNN, L4),
        (OLD_TORCH, CUDNN, "sh: nvidia-smi: not found"),
        (OLD_TORCH, CUDNN, "580.1, [N/A], NVIDIA H100"),
        (torch("sm_80 sm_86 compute_86"), CUDNN, B200),
        (torch("unknown"), CUDNN, V100),
        (JAX, f"jax-cuda12-plugin==1\n{CUDNN}", V100),
        (JAX, f"jaxlib==0.4.13+cuda12.cudnn89\n{CUDNN}", L4),
        (JAX, "https://x/jaxlib-0.4-cuda120py3.conda\nhttps://x/cudnn-9.conda\n", L4),
        (JAX | NEW_TORCH, CUDA_13, L4),
        (JAX, "catboost==1\n", L4),
        (JAX, "mediapipe==1\n", L4),
        (JAX | {"code/train.sh": "pip install 'jax[cuda12]'"}, "", L4),
        (tensorflow("12.5.1"), CUDNN, L4),
        (tensorflow("") | NEW_TORCH | {"code/a.py": "import tensorflow"}, "tensorflow-cpu==2\n", L4),
    ],
)
def test_what_can_work_starts_without_a_word(notices, files, locked, report):
    assert not notices(files, locked, report)


@pytest.mark.parametrize(
    ("files", "locked", "report", "notice"),
    [
        (JAX | CPU_TORCH, f"jax-cuda12-plugin==1\n{CUDNN}", L4, "built for the CPU"),
        (JAX | NEW_TORCH, f"jax-cuda12-plugin==1\n{CUDNN}", V100, "too old"),
        (JAX | NEW_TORCH | {"code/a.py": "from flax import nnx"}, CUDA_13, L4, "jax[cuda13]"),
        (NEW_TENSORFLOW | NEW_TORCH | {"code/a.py": "import keras"}, CUDA_13, L4, "tensorflow[and-cuda]"),
    ],
)
def test_beside_a_framework_that_fits_another_gets_a_notice(notices, files, locked, report, notice):
    assert notice in notices(files, locked, report)


def test_an_old_gpu_gets_neither_cuda_13_nor_the_advice_to_update_its_driver():
    assert [newest_cuda(report) for report in (V100, L4, "")] == ["12.9", "13.0", "12.9"]
    with pytest.raises(RunError, match="With any driver") as raised:
        check_driver(f"{CUDA_13}torch==2.16\n", V100.replace("580", "535"))
    assert "torch<2.11" in raised.value.remedy and "driver" not in raised.value.remedy


def test_the_check_can_be_turned_off(write):
    library = write(JAX)
    with pytest.raises(RunError) as raised:
        frameworks.check_frameworks(library, "", L4, Recipe(command=["true"]), pytest.fail)
    assert "--env MLOPS_CHECK_GPUS=0" in raised.value.remedy
    frameworks.check_frameworks(library, "", L4, Recipe(command=["true"], env={"MLOPS_CHECK_GPUS": "0"}), pytest.fail)


def test_a_driver_that_cannot_tell_the_capability_is_still_known(write):
    folder = write({"nvidia-smi": "#!/bin/sh\ncase $1 in *_cap*) echo invalid; exit 2;; esac; echo '470.1, K80'"})
    (folder / "nvidia-smi").chmod(0o755)
    report = subprocess.check_output(["/bin/sh", "-c", GPU_QUERY], env={"PATH": str(folder)}, text=True)
    assert gpus_in(report) == [Gpu(470, None, "K80")]
