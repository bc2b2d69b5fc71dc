"""The cache of a node, with real files, locks and leases."""

import os
import shutil
from pathlib import Path

import pytest

from mlops_infra.client.pod import cache
from mlops_infra.client.pod.job import RunError

SIZE = 2**20


def test_an_environment_is_installed_again_only_after_a_failure(tmp_path):
    def fail(folder):
        (folder / "half").mkdir(parents=True)
        raise RunError("failed", "")

    with pytest.raises(RunError):
        cache.environment_for("a", fail, tmp_path)
    made = cache.environment_for("a", Path.mkdir, tmp_path)
    assert cache.environment_for("a", fail, tmp_path) == made != cache.environment_for("b", Path.mkdir, tmp_path)
    assert not (made / "half").exists()


@pytest.mark.parametrize(("limit", "gone"), [(9, 0), (4.8, 1), (3.8, 2), (0, 3)])
def test_the_cache_loses_its_oldest_unused_parts(write, monkeypatch, limit, gone):
    stand_in_uv = write({"uv": Path(shutil.which("true"))}, "bin")
    monkeypatch.setenv("PATH", str(stand_in_uv), prepend=os.pathsep)
    busy = cache.environment_for("a", lambda folder: folder.mkdir(parents=True), root := write({})) / "used"
    old = ["environments/z/used", "huggingface/hub/models--old/a", "environments/a/used"]
    names = [busy, *old, "huggingface/hub/models--new/a"]
    write({name: os.urandom(SIZE) for name in names})
    (starting := root / "huggingface/hub/models--starting").mkdir()
    for used, name in enumerate([busy, *old], 1):
        os.utime(root / name, (used, used))
    cache.prune(int(limit * SIZE), root)
    cache.prune(0, root)  # It has just been checked.
    assert [name for name in (*names, starting) if not (root / name).exists()] == old[:gone]
