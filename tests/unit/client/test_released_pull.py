"""The `pull` of release 0.5, taken from git, gets all of what today's pods store."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from stand_in_store import ARTIFACTS, Pod, contents, wait_together

from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import History

# It needs the history, which an exported or shallow checkout lacks.
pytestmark = pytest.mark.long

RELEASE = "2ac697d4"
PULL = f"""
import os
from pathlib import Path
from types import SimpleNamespace
from mlops_infra.client.runs.pull import pull

store = SimpleNamespace(entries=lambda path: dict.fromkeys(os.listdir(path)))
store.download = lambda path: Path(path).read_bytes()
run = SimpleNamespace(id="a1", kind="run", artifacts="{ARTIFACTS}", has_ended=True)
pulled = pull(SimpleNamespace(tracking=store, api=lambda *_: None), run, Path("got"), Path(), overwrite=False)
assert not pulled.problem, pulled.problem
"""


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    words = ["git", "archive", RELEASE, "src"]
    archive = subprocess.run(words, cwd=Path(__file__).parents[3], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout lacks the commit {RELEASE}")
    folder = tmp_path_factory.mktemp("release")
    subprocess.run(["tar", "x"], input=archive.stdout, cwd=folder, check=True)
    return folder / "src"


@pytest.mark.usefixtures("roomy_node")
@pytest.mark.parametrize("size", [1, 2])
def test_it_gets_the_newest_of_several_snapshots(source, store, write, tmp_path, size):
    board = {}
    pods = [Pod(tmp_path / f"pod-{rank}", store, rank=rank, size=size, board=board) for rank in range(size)]
    for step in ("1", "22", "333"):
        for rank, pod in enumerate(pods):
            pod.write({f"outputs/shard-{rank}": step * 2**20})
        wait_together(pods, 60)
    for rank, pod in enumerate(pods):
        pod.write({f"outputs/shard-{rank}": "last"})
        pod.wait(1)
    for pod in pods:
        pod.finish(Ending.OBEYED)
    assert len(History(store, ARTIFACTS).commits()) > 1
    folder = write(store, "store")
    subprocess.run([sys.executable, "-c", PULL], cwd=folder, env={**os.environ, "PYTHONPATH": str(source)}, check=True)
    assert contents(folder / "got") == {f"shard-{rank}": "last" for rank in range(size)}
