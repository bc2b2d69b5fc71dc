"""Projects that were not written for `mlops`: a small one of each kind, started as its README would say."""

import json
import re
import subprocess
import zipfile

import pytest
from platform_lab import wait_for
from workbench_site import ONE_REPLICA

from mlops_infra.mirror.layout import MirrorLayout, default_directory
from mlops_infra.mirror.uv import uv_program

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers("client/project", "pod/install", "pod/common/build_tools.py", "pod/common/uv_program.py"),
    pytest.mark.independent,
]

VERSION = "import sys; print('Python %d.%d' % sys.version_info[:2])\n"
PROJECT = '[project]\nname = "shop"\nversion = "1"\nrequires-python = ">=3.10"\ndependencies = ["six==1.16.0"]\n'
SETUPTOOLS = '[build-system]\nrequires = ["setuptools"]\nbuild-backend = "setuptools.build_meta"\n'
ENVIRONMENT = """
    channels: [conda-forge]
    dependencies:
      - python=3.12
      - jq
      - six=1.16
      - libxml2
      - pip: [python-dateutil==2.9.0.post0]
    variables: {GREETING: hello}
"""
"""libxml2 has a script that sets a variable when the environment is activated."""
USES_CONDA = """
    import dateutil.parser, os, six, subprocess, sys
    assert six.__file__.startswith(sys.prefix) and "catalog" in os.environ["XML_CATALOG_FILES"]
    answer = subprocess.check_output(["jq", "-n", "6 * 7"], text=True).strip()
    said = f"{os.environ.get('GREETING')} {answer} {six.__version__} {sys.version_info[1]}"
    print(said)
"""
SERVES = """
    from http.server import HTTPServer, BaseHTTPRequestHandler
    from train import said

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", str(len(said)))
            self.end_headers()
            self.wfile.write(said.encode())

    HTTPServer(("", 8000), Handler).serve_forever()
"""
EXTENSION = {
    "setup.py": """
        from setuptools import setup
        from torch.utils.cpp_extension import BuildExtension, CppExtension

        extension = CppExtension("shop._C", ["twice.cpp"], extra_compile_args=["-O0", "-g0"])
        setup(name="shop", packages=["shop"], ext_modules=[extension], cmdclass={"build_ext": BuildExtension})
    """,
    "twice.cpp": """
        #include <Python.h>
        #include <ATen/core/Tensor.h>
        #include <torch/library.h>

        at::Tensor twice(const at::Tensor& x) { return x.add(x); }
        TORCH_LIBRARY(shop, library) { library.def("twice", twice); }

        static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "_C"};
        PyMODINIT_FUNC PyInit__C(void) { return PyModule_Create(&definition); }
    """,
    "shop/__init__.py": "",
    # PyPI's torch would bring gigabytes of CUDA.
    "environment.yml": "dependencies: [python=3.13, 'pytorch=*=cpu_generic*']",
}
TERMINAL = """
    import json, os, sys, urllib.request
    from websocket import create_connection

    address, login = "127.0.0.1:8888", {"Authorization": "token " + os.environ["JUPYTER_TOKEN"]}
    asked = urllib.request.Request(f"http://{address}/api/terminals", b"{}", login)
    name = json.load(urllib.request.urlopen(asked))["name"]
    terminal, shown = create_connection(f"ws://{address}/terminals/websocket/{name}", header=login, timeout=60), ""
    terminal.send(json.dumps(["stdin", 'echo "bash=${BASH_VERSION:+yes}"; python train.py; echo "end"ed\\r']))
    while "ended" not in shown:
        shown += str(json.loads(terminal.recv())[1])
    print(shown)
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def lock(member):
    uv = uv_program(MirrorLayout(default_directory()).products)
    subprocess.run([uv, "lock", "--quiet"], cwd=member.folder, check=True)


@pytest.mark.parametrize(
    ("pin", "python"), [("markupsafe==2.0.1", "3.10"), ("markupsafe==2.1.5", "3.12"), ("markupsafe==3.0.2", "3.13")]
)
def test_the_python_is_one_for_which_the_pins_have_wheels(ada, pin, python):
    ada.write("requirements.txt", pin)
    ada.write("train.py", f"import markupsafe._speedups\n{VERSION}")
    ada.mirror()
    done = ada("run", "python", "train.py")
    assert done.stdout.endswith(f"Python {python}\n")
    assert (f"using Python {python}, because 3.13 has no wheels of {pin}" in done.stderr) == (python != "3.13")


def test_an_old_project_gets_the_versions_of_its_time(ada):
    # This Jinja imports a function that MarkupSafe removed in 2022.
    ada.write("requirements.txt", "jinja2==2.11.3")
    ada.write("train.py", f"import jinja2\n{VERSION}")
    commit = "GIT_COMMITTER_DATE=2021-12-01T12:00:00Z git -c user.name=a -c user.email=a@example.test commit -qm first"
    ada.shell(f"git init -q && git add . && {commit}")
    ada.mirror()
    done = ada("run", "python", "train.py", rc=1)
    assert "soft_unicode" in done.stdout and "add --as-of 2021-12-01" in done.stderr
    ada.mirror("--as-of=commit")
    assert ada("run", "--as-of=2021-12-01", "python", "train.py").stdout.endswith("Python 3.9\n")


def test_an_extension_of_torch_is_built_once_for_the_node(ada):
    for name, text in EXTENSION.items():
        ada.write(name, text)
    ada.mirror()
    for number in (1, 2):
        ada.write("train.py", f"import torch, shop._C; print(torch.ops.shop.twice(torch.tensor({number})))")
        said = ada("run", "python", "train.py", timeout=900).stdout
        assert said.endswith(f"tensor({2 * number})\n")
    assert "with the installed torch" not in said


def test_the_newest_python(lab, ada):
    ada.write("pyproject.toml", PROJECT.replace(">=3.10", ">=3.15"))
    ada.write("train.py", f"import six\n{VERSION}")
    lab("mirror", "add", "--python=3.15", "--package=six==1.16.0", timeout=600)
    assert ada("run", "python", "train.py").stdout.endswith("Python 3.15\n")


def test_an_environment_of_conda_in_a_run_a_notebook_and_an_endpoint(ada):
    for name, text in {"environment.yml": ENVIRONMENT, "train.py": USES_CONDA, "app.py": SERVES}.items():
        ada.write(name, text)
    ada.write("terminal.py", TERMINAL)
    ada.mirror()
    expected = "hello 42 1.16.0 12"
    assert expected in ada("run", "--name=first", "python", "train.py").stdout
    ada.write("environment.yml", "dependencies: [no-such-package]")
    assert expected in ada("run", "--again", "first").stdout
    assert "no-such-package" in ada("run", "python", "train.py", rc=1).stdout
    ada.write("environment.yml", ENVIRONMENT)
    notebook = ada("notebook", "--detach").stdout.strip()
    wait_for(lambda: ada("ssh", notebook, "--", "curl -s 127.0.0.1:8888/api", rc=None).returncode == 0, 300, 3)
    shown = ada("ssh", notebook, "--", "python terminal.py").stdout
    assert "bash=yes" in shown and expected in shown
    ada("stop", notebook)
    ada("serve", *ONE_REPLICA, "--port=8000", "--", "python", "app.py")
    assert ada.call("shop") == (200, expected)
    ada("stop", "shop", "--yes")


def test_a_model_with_a_program_of_conda(ada):
    ada.write("requirements.txt", "mlflow-skinny==3.18.0\nnumpy\npandas\n")
    ada.write(
        "model.py",
        """
        import mlflow, subprocess

        class Model(mlflow.pyfunc.PythonModel):
            def predict(self, context, model_input):
                return [subprocess.check_output(["jq", "-n", "6 * 7"], text=True).strip()]

        mlflow.models.set_model(Model())
        """,
    )
    ada.write(
        "train.py",
        """
        import mlflow
        needs = {"channels": ["conda-forge"], "dependencies": ["python=3.13", "jq", {"pip": ["mlflow-skinny==3.18.0"]}]}
        mlflow.pyfunc.log_model(name="model", python_model="model.py", conda_env=needs, registered_model_name="jq")
        """,
    )
    ada.mirror("--package=conda:jq", "--package=mlflow==3.18.0")
    ada("run", "python", "train.py")
    ada("serve", "models:/jq/latest", *ONE_REPLICA, timeout=900)
    status, answer = ada.call("shop", "/invocations", {"inputs": [1]})
    assert (status, json.loads(answer)) == (200, {"predictions": ["42"]})
    ada("stop", "shop", "--yes")


def test_a_task_of_pixi(lab, ada):
    manifest = """
        [workspace]
        channels = ["conda-forge"]
        platforms = ["linux-64"]
        [dependencies]
        python = "3.13.*"
        jq = "*"
        [pypi-dependencies]
        six = "==1.16.0"
        [tasks]
        check = "python -c 'import six'"
        train = {cmd = "jq -n", depends-on = ["check"]}
    """
    ada.write("pixi.toml", manifest)
    lab("mirror", "add", "--package=conda:jq", "--package=six==1.16.0", timeout=600)
    assert ada("run", "--", "pixi", "run", "train", "6 * 7").stdout.endswith("42\n")


def test_opencv_and_a_package_that_cannot_be_built(ada):
    ada.write("pyproject.toml", PROJECT.replace("six==1.16.0", "opencv-python") + SETUPTOOLS)
    # setuptools refuses to choose between two folders.
    ada.write("models/__init__.py", "")
    ada.write("layers/__init__.py", "")
    ada.write("detect.py", "import cv2, layers; print('imported')")
    ada.mirror()
    said = ada("run", "pip install -q opencv-python && python detect.py").stdout
    assert "own package cannot be built" in said and "Multiple top-level packages" in said
    assert said.endswith("imported\n")
    ada.write("pyproject.toml", PROJECT.replace("six==1.16.0", "opencv-python"))
    lock(ada)
    ada.mirror()
    assert ada("run", "uv sync && uv run detect.py").stdout.endswith("imported\n")


def test_a_script_that_installs_packages_changes_no_other_run(lab, ada):
    ada.write("pyproject.toml", PROJECT)
    lab("mirror", "add", "--package=six==1.16.0", "--package=idna", "--package=numpy", timeout=600)
    lab("mirror", "add", "--package=six==1.17.0", timeout=600)
    lock(ada)
    script = """
        set -e
        python -c 'import idna, numpy, six; print("began with", six.__version__)'
        file=$(python -c 'import six; print(six.__file__)')
        echo 'raise SystemExit(9)' >>"$(python -c 'import idna; print(idna.__file__)')"
        library=$(find "${file%/*}/numpy/" -name '_multiarray_umath*.so')
        if chmod u+w "$library" && echo >"$library"; then exit 3; fi
        if rm -r /cache/environments/*/lib 2>/dev/null; then exit 4; fi
        sed -i s/1.16.0/patched/ "$file"
        [ -d .venv ] || uv venv
        uv sync
        source .venv/bin/activate
        uv run python -c 'import six'
        uv pip install six==1.17.0
        python -c 'import six; print("ended with", six.__version__)'
    """
    ada.write("speedrun.sh", script)
    for _ in range(2):
        said = ada("run", "--with=idna", "--with=numpy", "--", "bash", "speedrun.sh").stdout
        assert re.findall(r"(?:began|ended) with (.*)", said) == ["1.16.0", "1.17.0"]
    assert ada.json("pull")["files"] == []
    ada.write("pyproject.toml", PROJECT.replace("1.16.0", "1.17.0"))
    done = ada("run", "python", "-c", "import six; print(six.__version__)")
    assert done.stdout.endswith("1.17.0\n") and "has changed since uv.lock" in done.stderr


def test_an_editable_repository_with_a_c_extension(lab, ada):
    # The lab reaches no server of git, so the project brings a repository along.
    ada.write(
        "library/setup.py", "from setuptools import *; setup(name='fast', ext_modules=[Extension('fast', ['f.c'])])"
    )
    module = 'static PyModuleDef m = {PyModuleDef_HEAD_INIT, "fast"}; PyMODINIT_FUNC PyInit_fast(void)'
    ada.write("library/f.c", f"#include <Python.h>\n{module} {{ return PyModule_Create(&m); }}")
    ada.write("library/unpackaged.py", "")
    commit = "git init -qb main && git add . && git -c user.name=a -c user.email=a@example.test commit -qm first"
    ada.shell(f"cd library && {commit} && git clone -q --bare . ../library.git && cd .. && rm -rf library")
    ada.write("library.git/refs/heads/.keep", "")
    ada.write("requirements.txt", "-e git+file:///work/code/library.git@main#egg=fast")
    lab("mirror", "add", "--package=setuptools", timeout=600)
    assert ada("run", "python", "-c", "import fast, unpackaged; print('imported')").stdout.endswith("imported\n")


def test_a_project_without_a_file_of_dependencies(lab, ada):
    ada.write("tools/train.py", "import os, six, shop; print(os.environ['A'], shop.NAME)")
    ada.write("shop/__init__.py", "NAME = 'the shop'")
    options = re.search(r"Add (--with \w+),", ada("run", "A=1", "python", "tools/train.py", rc=1).stderr)[1].split()
    lab("mirror", "add", "--package=six==1.16.0", timeout=600)
    assert ada("run", *options, "A=1", "python", "tools/train.py").stdout.endswith("1 the shop\n")
    assert "--with conda:ffmpeg" in ada("run", "ffmpeg", "-version", rc=127).stderr


def test_gpus_get_no_torch_for_the_cpu(ada):
    # A stand-in for PyTorch's build for the CPU, with the file in which that says so.
    ada.write("requirements.txt", "--find-links .\ntorch==2.9.0")
    with zipfile.ZipFile(ada.folder / "torch-2.9.0+cpu-py3-none-any.whl", "w") as wheel:
        wheel.writestr("torch/version.py", "cuda: Optional[str] = None\n")
        wheel.writestr("torch-2.9.0+cpu.dist-info/METADATA", "Metadata-Version: 2.1\nName: torch\nVersion: 2.9.0+cpu\n")
        wheel.writestr("torch-2.9.0+cpu.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("torch-2.9.0+cpu.dist-info/RECORD", "")
    assert "torch is built for the CPU" in ada("run", "--gpus=1", "true", rc=1).stderr
    ada("run", "true")
