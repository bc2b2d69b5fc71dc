"""What `mlops` says about packages that are missing or do not fit the GPU, and libraries with their own MLflow runs."""

import zipfile

import pytest
from run_programs import pulled

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.covers("pod/agent_steps/start_script.py", "pod/install", "pod/common/providers.py"),
    pytest.mark.independent,
]

LOGS = """
    import mlflow, os, sys
    if sys.argv[1:]:
        # As in a library, the project's code does not show this call.
        getattr(mlflow, "set_" + "experiment")(sys.argv[1])
    ours = os.environ["MLFLOW_RUN_ID"]
    with mlflow.start_run() as run:
        print("continued" if run.info.run_id == ours else "beside")
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def require_stand_in(ada, name, files):
    ada.write("requirements.txt", f"--find-links .\n{name}==0.0.1+lab")
    record = f"{name}-0.0.1+lab.dist-info"
    with zipfile.ZipFile(ada.folder / f"{name}-0.0.1+lab-py3-none-any.whl", "w") as wheel:
        for path, text in files.items():
            wheel.writestr(f"{name}/{path}", text)
        wheel.writestr(f"{record}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 0.0.1+lab\n")
        wheel.writestr(f"{record}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr(f"{record}/RECORD", "")


def test_gpus_get_no_jax_without_cuda(ada):
    require_stand_in(ada, "jaxlib", {"__init__.py": ""})
    assert "jax[cuda12]" in ada("run", "--python=3.13", "--gpus=1", "true", rc=1).stderr


def test_a_gpu_that_is_too_new_for_torch_is_named(ada):
    require_stand_in(ada, "torch", {"version.py": "cuda = '10.2'", "lib/libtorch_python.so": "\0sm_60 sm_70\0"})
    said = ada("run", "--python=3.13", "--gpus=1", "true", rc=1).stderr
    assert "(compute capability 8.6) is too new" in said and "torch>=1.13" in said


def test_a_failure_ends_with_the_option_that_helps(ada):
    ada.write("requirements.txt", "")
    assert "--with scikit-learn" in ada("run", "python", "-c", "import sklearn", rc=1).stderr
    assert "--with conda:libgl" in ada("run", "python", "-c", "import ctypes; ctypes.CDLL('libGL.so.1')", rc=1).stderr


def test_a_library_may_choose_another_experiment(ada):
    ada.write("requirements.txt", "mlflow-skinny==3.18.0\n")
    ada.write("train.py", LOGS)
    ada.mirror()
    said = ada("run", "--", "python train.py && python train.py of-a-library").stdout
    assert "continued\n" in said and "beside\n" in said


SEEDS = """
    import mlflow, sys
    with mlflow.start_run():
        mlflow.log_param("seed", sys.argv[1])
        mlflow.log_metric("loss", int(sys.argv[1]))
"""


def test_each_training_of_a_command_has_its_metrics(ada):
    ada.write("requirements.txt", "mlflow-skinny==3.18.0\n")
    ada.write("train.py", SEEDS)
    ada.mirror()
    ranks = "for rank in 0 1; do MASTER_PORT=1 RANK=$rank python train.py 3 & done; wait"
    run = ada.json("run", "--", f"python train.py 1 && python train.py 2 && {{ {ranks}; }}")
    (report,) = ada.json("ps", run["id"])["runs"]
    assert report["metrics"] == {"loss": 1, "loss (training 2)": 2, "loss (training 3)": 3}
    assert report["parameters"] == {"seed": "1", "seed (training 2)": "2", "seed (training 3)": "3"}


def test_each_training_has_its_metrics_in_another_image_too(lab, ada):
    # The node has this image already, and its Python has MLflow's client.
    image = lab.kubectl("-n mlops-ml get deployment/mlflow -o 'jsonpath={.spec.template.spec.containers[0].image}'")
    ada.write("train.py", SEEDS)
    run = ada.json("run", f"--image={image.strip()}", "--", "python train.py 1 && python train.py 2")
    (report,) = ada.json("ps", run["id"])["runs"]
    assert report["metrics"] == {"loss": 1, "loss (training 2)": 2}


def test_a_pipeline_of_dvc_runs_without_its_git_repository(ada):
    ada.write("requirements.txt", "dvc==3.67.1\n")
    ada.write(".dvc/config", "[core]\n    analytics = false\n    check_update = false\n")
    ada.write("dvc.yaml", "stages: {train: {cmd: echo weights >model, outs: [model]}}\n")
    ada.mirror()
    run = ada.json("run", "dvc", "repro")["id"]
    files = pulled(ada, run)
    assert {"model", "dvc.lock"} <= set(files) and ".dvc/config" not in files
