"""A version's archive has only what its stored environment lacks, and a node fetches each of them once."""

import os
import shutil

import pytest

from mlops_infra.pod.common import tar_files
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.install import stored_environment
from mlops_infra.pod.serving import archives
from mlops_infra.pod.snapshots.restore import digest_of_file

# Debian 12's Python lacks the filters of tarfile, which that of the pods has.
pytestmark = pytest.mark.tools

LIBRARY = "environment/lib/python3.12/site-packages"


@pytest.fixture
def work(platform, monkeypatch, tmp_path, write):
    platform._enter_pod(monkeypatch, "pod", tmp_path / "work")
    names = (".mlops/log", "code/model", f"{LIBRARY}/torch/__init__.py", f"{LIBRARY}/a.py", f"{LIBRARY}/b.py")
    return write(dict.fromkeys(names, "stored"), "work")


def released(store, change=lambda: None, *, is_shared=True, is_on_another_node=True):
    base = stored_environment.prepare("1/versions", "key", print)
    store.upload(base.path, base.unstored)
    if is_on_another_node:
        shutil.rmtree(archives.cache.CACHE)
    change()
    archive = archives.pack(base if is_shared else None, is_model=True)
    store.upload("version", archive)
    return digest_of_file(archive)


def start_replica(work, store, digest):
    shutil.rmtree(work)
    work.mkdir()
    archives.unpack(store, "version", digest)


@pytest.mark.parametrize("is_shared", [True, False])
def test_a_second_replica_needs_no_store(work, store, is_shared):
    digest = released(store, is_shared=is_shared)
    for tracking in (store, None):
        start_replica(work, tracking, digest)
        assert (work / LIBRARY / "torch/__init__.py").read_text() == (work / "code/model").read_text() == "stored"
    assert (work / LIBRARY / "torch").is_symlink() == is_shared


def test_the_node_of_the_release_does_not_wait_for_the_packages_to_be_stored(work, store):
    digest = released(store, is_on_another_node=False)
    del store[stored_environment.find(store, "1/versions", "key")]
    start_replica(work, store, digest)
    assert (work / LIBRARY / "torch/__init__.py").read_text() == "stored"


def test_the_release_keeps_no_second_copy_of_large_libraries(work, store):
    content = b"\x7fELF" + bytes(2**20)
    library = work / LIBRARY / "torch/libtorch.so"
    library.write_bytes(content)
    digest = released(store, is_on_another_node=False)
    assert library.is_symlink()
    shutil.rmtree(archives.cache.CACHE)
    start_replica(work, store, digest)
    assert library.read_bytes() == content


def test_packages_of_many_pieces_arrive_whole(work, store, monkeypatch):
    monkeypatch.setattr(tar_files, "_PIECE", 1000)
    content = os.urandom(100_000)
    (work / LIBRARY / "a.py").write_bytes(content)
    start_replica(work, store, released(store))
    assert (work / LIBRARY / "a.py").read_bytes() == content


@pytest.mark.parametrize("is_on_another_node", [True, False])
def test_what_the_project_installs_reaches_the_replica_and_not_the_cache(work, store, is_on_another_node):
    def install():
        (work / LIBRARY / "a.py").unlink()
        (work / LIBRARY / "torch/own.py").write_text("own")

    start_replica(work, store, released(store, install, is_on_another_node=is_on_another_node))
    assert sorted(file.name for file in (work / LIBRARY).rglob("*.py")) == ["__init__.py", "b.py", "own.py"]
    assert not list(archives.cache.CACHE.rglob("own.py"))


def test_changed_packages_are_refused(work, store):
    digest = released(store)
    store[stored_environment.find(store, "1/versions", "key")] += b"x"
    with pytest.raises(RunError, match="is not the version"):
        start_replica(work, store, digest)
