"""A checkpoint of real size survives a preemption. Its bytes are random, so nothing can compress or share them."""

import re

import pytest
from ml_platforms import delete_runs
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("pod/saving/left_folder.py"),
    pytest.mark.independent,
]

# The checkpoint appears only after SIGTERM, so that no earlier snapshot has a part of it.
TRAINING = """
    import os, pathlib, signal, zlib
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    checkpoint, draft = pathlib.Path("trainer_output/checkpoint-500/optimizer.pt"), pathlib.Path.home() / ".draft"
    is_resumed, total = checkpoint.exists(), 0
    with checkpoint.open("rb") if is_resumed else draft.open("wb") as file:
        for _ in range(6 * 1024):
            block = file.read(2**20) if is_resumed else os.urandom(2**20)
            total = zlib.crc32(block, total)
            if not is_resumed:
                file.write(block)
    print("checksum", total)
    if not is_resumed:
        signal.sigwait([signal.SIGTERM])
        checkpoint.parent.mkdir(parents=True)
        draft.rename(checkpoint)
"""
CHECKSUM = """
import sys, zlib
total = 0
with open(sys.argv[1], "rb") as file:
    while block := file.read(2**20):
        total = zlib.crc32(block, total)
print(total)
"""


@pytest.fixture(scope="module")
def lab(team_node):
    yield team_node
    delete_runs(team_node)


def test_6_gib_in_trainers_folder_survive_a_preemption(lab):
    vera, sam = (Member.logged_in(lab, f"of-{team}", "operator", "--team", team) for team in ("vision", "speech"))
    vera.write("train.py", TRAINING)
    id_ = vera.json("run", "-d", "--gpus", "2", "python", "train.py")["id"]
    vera.until_logged(id_, "checksum", timeout=600)
    assert sam("run", "--gpus", "1", "echo", "mine").stdout == "mine\n"
    log = vera("logs", "-f", id_, timeout=2000).stdout
    written, restored = re.findall(r"checksum (\d+)", log)
    assert written == restored and "6.0 GiB of the saved files were still on this node" in log, log
    (file,) = vera.json("pull", id_, timeout=1200)["files"]
    assert vera.run("python", "-c", CHECKSUM, file).stdout.strip() == written
    (vera.folder / file).unlink()
    assert vera.json("rm", id_, "--yes")["freed_bytes"] >= 6 * 2**30
