"""What a node keeps for the next run: a spare clone of an environment, and a resolution."""

import os
import time
from dataclasses import replace
from threading import Event

import pytest

from mlops_infra.pod.contract.recipe import Needs
from mlops_infra.pod.install import spare as spare_module
from mlops_infra.pod.install.cloning import keep_compiled
from mlops_infra.pod.install.resolutions import resolve_or_reuse
from mlops_infra.pod.install.spare import Spare
from mlops_infra.pod.node_cache.prepared import PREPARED, RESOLUTION_SECONDS, SPARE, prune_prepared
from mlops_infra.pod.node_cache.pruning import Disk
from mlops_infra.pod.watchdogs.reserve import ReserveWatch

NEEDS = Needs(packages=["numpy>=2; python_version > '3.9'"])
OWN_INDEX = "--extra-index-url https://own.test/simple"
PROJECT = '[project]\nname = "a"\ndependencies = ["numpy"]\n'


@pytest.fixture(autouse=True)
def roomy_disk(monkeypatch):
    monkeypatch.setattr(Disk, "needs_pruning", False)


def make_older(path, seconds):
    os.utime(path, (time.time() - seconds,) * 2)


@pytest.fixture
def spare_of(write, tmp_path):
    """A function that returns the spare of a cached environment, as a new pod sees it."""
    original = tmp_path / "cached"
    write({"lib/a.py": "1", "bin/tool": f"#!{original}/bin/python", "bin/alias": original / "bin/tool"}, "cached")
    return lambda has_gpus=False: Spare(original, tmp_path / PREPARED, tmp_path / "own", has_gpus=has_gpus)


def make(spare):
    spare.make_soon()
    spare.complete()


def test_one_run_gets_the_spare_and_finds_its_own_paths_in_it(spare_of, tmp_path):
    own = tmp_path / "own"
    assert not spare_of().take(own)
    make(spare_of())
    assert spare_of().take(own)
    assert (own / "bin/alias").read_text() == f"#!{own}/bin/python"
    assert not spare_of().take(tmp_path / "other")


def test_a_pod_with_gpus_begins_the_spare_at_once_and_does_not_wait_for_it(spare_of, monkeypatch):
    begun = Event()
    may_end = Event()
    ended = Event()

    def clone(*_, **__):
        begun.set()
        may_end.wait(30)
        ended.set()

    monkeypatch.setattr(spare_module.cloning, "clone", clone)
    monkeypatch.setattr(spare_module, "_HEAD_START", 600)
    monkeypatch.setattr(spare_module, "_LONGEST_DELAY", 600)
    spare = spare_of(has_gpus=True)
    spare.make_soon()
    assert begun.wait(30)
    spare.complete()
    assert not ended.is_set()
    may_end.set()


def test_a_spare_gets_what_a_run_has_compiled_and_not_what_it_has_changed(spare_of, write, tmp_path):
    write({"lib/a.py": "1", "lib/__pycache__/a.cpython-313.pyc": "", "lib/added.py": ""}, "own")
    make(spare_of())
    keep_compiled(tmp_path / "own", tmp_path / "cached", spare_of().path)
    assert sorted(path.name for path in spare_of().path.glob("lib/**/*.py*")) == ["a.cpython-313.pyc", "a.py"]


def test_a_spare_is_not_taken_after_another_installation(spare_of, tmp_path):
    make(spare_of())
    make_older(tmp_path / "cached/bin", 5)
    assert not spare_of().take(tmp_path / "own")


def test_a_spare_is_not_taken_after_a_reboot(spare_of, monkeypatch, tmp_path):
    make(spare_of())
    (tmp_path / "boot").write_text("another")
    monkeypatch.setattr(spare_module, "_BOOT_ID", tmp_path / "boot")
    assert not spare_of().take(tmp_path / "own")


def test_what_a_killed_pod_has_begun_is_not_in_the_spare(spare_of, write):
    write({"unfinished/lib/half.py": ""}, PREPARED)
    make(spare_of())
    assert [path.name for path in (spare_of().path / "lib").iterdir()] == ["a.py"]


def test_a_disk_that_needs_room_loses_its_spares_and_gets_no_new_one(spare_of, monkeypatch, tmp_path):
    make(spare_of())
    monkeypatch.setattr(Disk, "needs_pruning", True)
    prune_prepared(tmp_path)
    make(spare_of())
    assert not list((tmp_path / PREPARED).iterdir())


@pytest.mark.parametrize(
    ("ages", "kept"),
    [
        ({f"{SPARE}{number}": number * 1000 for number in range(6)}, [f"{SPARE}{number}" for number in range(4)]),
        ({f"{SPARE}old": 90_000, "unfinished": 1000, "pruned-a": 0, "resolution-a": 5}, ["resolution-a"]),
    ],
)
def test_the_keeper_deletes_what_is_old_or_too_much(write, tmp_path, ages, kept):
    write({f"{name}/file": "" for name in ages}, PREPARED)
    for name, age in ages.items():
        make_older(tmp_path / PREPARED / name, age)
    prune_prepared(tmp_path)
    assert sorted(path.name for path in (tmp_path / PREPARED).iterdir()) == kept


def test_a_spare_is_not_taken_for_a_run_with_unsaved_results(write, tmp_path):
    write({f"{PREPARED}/{SPARE}a/file": "1" * 10_000}, "runs")
    watch = ReserveWatch({"apps": tmp_path / "runs"}, print)
    watch.look()
    assert watch.size_of("apps") == 0


@pytest.fixture
def resolve(monkeypatch, tmp_path):
    """A function that returns a run's versions. The index has a newer one for each resolution."""
    for name in [name for name in os.environ if name.startswith("UV_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("UV_DEFAULT_INDEX", "https://ada:first@index.test/simple")
    monkeypatch.setenv("UV_TOOL_BIN_DIR", "/usr/local/bin")  # The image of uv sets it.
    versions = iter(range(100))

    def resolve(needs, more="", own=()):
        return resolve_or_reuse(
            needs, tmp_path / "code", tmp_path / PREPARED, lambda: f"a=={next(versions)}\n{more}", own
        )

    return resolve


def test_a_resolution_is_used_again_until_it_is_old(resolve, write, tmp_path):
    assert resolve(NEEDS) == "a==0\n"
    write({"train.py": "edited"}, "code")
    assert resolve(NEEDS) == "a==0\n"
    make_older(next((tmp_path / PREPARED).iterdir()), RESOLUTION_SECONDS + 1)
    assert resolve(NEEDS) == "a==1\n"


def test_a_resolution_that_a_power_cut_has_emptied_is_made_again(resolve, tmp_path):
    resolve(NEEDS)
    next((tmp_path / PREPARED).iterdir()).write_text("")
    assert resolve(NEEDS) == "a==1\n"


def test_other_requirements_days_logins_and_projects_have_their_own_resolutions(resolve, write, monkeypatch):
    results = [resolve(NEEDS), resolve(replace(NEEDS, packages=["scipy"])), resolve(replace(NEEDS, as_of="2024-01-01"))]
    monkeypatch.setenv("UV_DEFAULT_INDEX", "https://bob:second@index.test/simple")
    results.append(resolve(NEEDS))
    project = Needs(source="pyproject.toml", folder="inner")
    for text in (PROJECT, PROJECT.replace("numpy", "scipy")):
        write({"inner/pyproject.toml": text}, "code")
        results.append(resolve(project))
        assert resolve(project) == results[-1]
    for text in ("numpy  # https://numpy.test\n\n", "scipy\n"):
        write({"requirements.txt": text}, "code")
        results.append(resolve(Needs(source="requirements.txt")))
        assert resolve(Needs(source="requirements.txt")) == results[-1]
    assert len(set(results)) == len(results)


@pytest.mark.parametrize(
    ("needs", "files"),
    [
        (Needs(packages=["a @ git+https://git.test/a@main"]), {}),
        (Needs(packages=["./a"]), {}),
        (Needs(packages=["a-1-py3-none-any.whl"]), {}),
        (Needs(packages=["-r more.txt"]), {}),
        (Needs(packages=["a==${VERSION}"]), {}),
        (Needs(packages=["a"], indexes=["--find-links wheels"]), {}),
        (Needs(packages=["a"], conda=["python"]), {}),
        (Needs(packages=["a"], folder="inner"), {"uv.toml": ""}),
        (Needs(source="requirements.txt"), {"requirements.txt": "a\n-c constraints.txt"}),
        (Needs(source="setup.py"), {"setup.py": ""}),
        (Needs(source="pyproject.toml"), {"pyproject.toml": "[build-system]\n"}),
        (Needs(source="pyproject.toml"), {"pyproject.toml": f'{PROJECT}dynamic = ["optional-dependencies"]'}),
        (Needs(source="pyproject.toml"), {"pyproject.toml": f"{PROJECT}[tool.uv.sources]"}),
    ],
)
def test_what_depends_on_more_than_an_index_is_always_resolved(resolve, write, needs, files):
    write(files, "code")
    assert resolve(needs) != resolve(needs)


@pytest.mark.parametrize(
    "place", ["option", "file", "UV_DEFAULT_INDEX", "UV_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL"]
)
@pytest.mark.parametrize(
    ("line", "is_reused"),
    [("ourlib", False), ("ourlib>=1", False), ("ourlib==1.*", False), ("ourlib[a]==1.0; os_name == 'posix'", True)],
)
def test_with_an_own_index_only_pinned_versions_are_reused(resolve, write, monkeypatch, place, line, is_reused):
    write({"requirements.txt": f"{OWN_INDEX if place == 'file' else ''}\n{line}\n"}, "code")
    needs = Needs(source="requirements.txt", packages=["b==2"], indexes=[OWN_INDEX] if place == "option" else [])
    if place.startswith("UV_"):
        monkeypatch.setenv(place, "https://own.test/simple")
    assert (resolve(needs, own={place}) == resolve(needs, own={place})) == is_reused


def test_a_project_with_an_own_index_is_always_resolved(resolve, write):
    write({"pyproject.toml": PROJECT}, "code")
    needs = Needs(source="pyproject.toml", indexes=[OWN_INDEX])
    assert resolve(needs) != resolve(needs)


def test_neither_a_result_with_a_repository_nor_one_with_a_file_of_constraints_is_kept(resolve, monkeypatch):
    repository = f"b @ git+https://git.test/b@{'0' * 40}\n"
    assert resolve(NEEDS, repository) != resolve(NEEDS, repository)
    monkeypatch.setenv("UV_CONSTRAINT", "constraints.txt")
    assert resolve(NEEDS) != resolve(NEEDS)
