"""What is planned and said before the start for an old project, and for one with CUDA code."""

import os
import subprocess
import time
from types import SimpleNamespace

import pytest

from mlops_infra.client.project.plan import plan_environment
from mlops_infra.client.project.tree import read_tree
from mlops_infra.errors import UsageError
from mlops_infra.pod.common.environment import OFFERED_AS_OF

LIST = "requirements.txt"
OLD = "2023-07-23T22:00:00-07:00"


@pytest.fixture
def plan(write):
    """Returns the plan, and what was said."""

    def run(files, committed="", as_of="", more=()):
        root = write(files)
        if committed:
            script = "git init -q && git add . && git -c user.name=a -c user.email=a@example.test commit -qm next"
            subprocess.run(
                ["sh", "-c", script], cwd=root, env=os.environ | {"GIT_COMMITTER_DATE": committed}, check=True
            )
        said = []
        index = SimpleNamespace(pins=lambda _: [])
        made = plan_environment(read_tree(root), ["true"], more, python="", index=index, say=said.append, as_of=as_of)
        return made, " ".join(said)

    return run


def test_the_day_of_an_old_commit_is_offered_and_not_applied(plan):
    made, said = plan({LIST: "a"}, OLD)
    assert said.endswith("add --as-of 2023-07-24")
    assert (made.tags, made.needs.as_of) == ({OFFERED_AS_OF: "2023-07-24"}, "")
    made, said = plan({}, as_of="commit")
    assert (made.tags, made.needs.as_of, made.python) == ({}, "2023-07-24", "3.10")


def test_a_new_commit_leaves_the_offer_for_a_failure_until_the_requirements_change(plan):
    plan({LIST: "a"}, OLD)
    now = f"{time.time():.0f} +0000"
    made, said = plan({"train.py": ""}, now)
    assert (made.tags, said) == ({OFFERED_AS_OF: "2023-07-24"}, "")
    assert not plan({LIST: "b"}, now)[0].tags


def test_without_a_history_the_day_is_left_to_the_user(plan):
    for committed in ("", f"{time.time():.0f} +0000"):
        made, said = plan({LIST: "a"}, committed)
        assert (made.tags, said) == ({OFFERED_AS_OF: "YYYY-MM-DD"}, "")


@pytest.mark.parametrize(
    "files", [{LIST: "a", "poetry.lock": "#"}, {LIST: "\n".join(f"a{n}==1" for n in range(40))}, {"train.py": ""}]
)
def test_nothing_is_offered_where_no_version_is_open(plan, files):
    assert "--as-of" not in plan(files, OLD)[1]


@pytest.mark.parametrize(("day", "python"), [("2020-03-01", "3.8"), ("2022-03-01", "3.9"), ("2024-06-10", "3.11")])
def test_python_is_that_of_the_time(plan, day, python):
    assert f"using Python {python}," in plan({LIST: "a"}, as_of=day)[1]
    assert plan({".python-version": "3.12"}, as_of=day)[0].python == "3.12"


@pytest.mark.parametrize("given", ["commit", "2023", "2023-02-30", "24.07.2023", "2015-01-01", "2999-01-01"])
def test_a_wrong_day_is_refused(plan, given):
    with pytest.raises(UsageError, match=f"--as-of {given}"):
        plan({LIST: "a"}, as_of=given)


@pytest.mark.parametrize(
    ("files", "day", "advice"),
    [
        ({LIST: "torch==2.6.0\nflash_attn"}, "", "conda:cuda-nvcc=12.4"),
        ({LIST: "-i https://example.test/cu126\ntorch==2.6.0\ndeepspeed"}, "", "conda:cuda-nvcc=12.6"),
        ({LIST: "torch\ngit+https://example.test/a/detectron2.git"}, "2024-06-01", "conda:cuda-nvcc=12.1"),
        ({LIST: "torch<2\n-e ./ops", "ops/setup.py": "CUDAExtension()"}, "", "--image"),
    ],
)
def test_the_way_to_nvcc_is_named(plan, files, day, advice):
    assert advice in plan(files, as_of=day)[1]
    assert "nvcc" not in plan(files, more=["conda:cuda-nvcc"])[1]


def test_a_wheel_needs_no_nvcc(plan):
    assert not plan({LIST: "flash-attn @ https://example.test/flash_attn-2-py3-none-any.whl"})[1]


def test_the_lock_of_pixi_counts_as_one(plan):
    lock = "environments: {default: {packages: {linux-64: [{conda: /c-1-h1_0.conda}, {pypi: /a-1.tar.gz}]}}}"
    files = {"pixi.toml": '[dependencies]\nc = "*"\n[pypi-dependencies]\na = "*"', "pixi.lock": lock}
    assert "no lock file" not in plan(files, OLD)[1]


PROJECT = '[project]\nname = "a"\n'
FLASH = f'{PROJECT}dependencies = ["flash-attn"]\n'
OPTIONAL = f'{PROJECT}optional-dependencies = {{train = ["flash-attn"], all = ["a[train]"]}}\n'
UV_LOCK = '[[package]]\nname = "flash-attn"\nversion = "2.7.4"\n'
SETUP = "from setuptools import setup\nNEEDED = ['flash-attn']\n"


@pytest.mark.parametrize(
    ("files", "more", "is_named"),
    [
        ({"pyproject.toml": FLASH, "uv.lock": UV_LOCK}, [], True),
        ({"pyproject.toml": OPTIONAL}, [".[train]"], True),
        ({"pyproject.toml": OPTIONAL, "uv.lock": UV_LOCK}, [".[all]"], True),
        ({"pyproject.toml": f'{PROJECT}[dependency-groups]\ngpu = ["flash-attn"]'}, [".[gpu]"], True),
        ({"setup.py": f"{SETUP}setup(install_requires=['flash-attn>=2'])"}, [], True),
        ({"setup.py": f"{SETUP}setup(install_requires=NEEDED)"}, [], True),
        ({"setup.py": f"{SETUP}setup(extras_require={{'train': NEEDED}})"}, [".[train]"], True),
        ({"setup.py": f"{SETUP}setup(extras_require={{'train': NEEDED}})"}, [], False),
        ({"pyproject.toml": OPTIONAL, "uv.lock": UV_LOCK}, [], False),
        ({"pyproject.toml": f'{FLASH}[tool.uv.sources]\nflash_attn.url = "a.whl"', "uv.lock": UV_LOCK}, [], False),
    ],
)
def test_nvcc_is_named_wherever_the_package_is_asked_for(plan, files, more, is_named):
    assert ("flash-attn may need nvcc" in plan(files, more=more)[1]) == is_named
