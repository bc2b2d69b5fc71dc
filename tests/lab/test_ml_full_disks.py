"""Runs on a platform where a node's disk is nearly full."""

import pytest
from host_disks import FILLER, fill_disk, require_own_disk
from ml_site import WORKERS, wait_until_healthy
from platform_lab import wait_for
from run_programs import ON_CUE, cue, pulled, started

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("pod/saving/rescue.py", "pod/snapshots/spool.py", "pod/watchdogs/disk.py"),
    pytest.mark.independent,
]

CACHE = "/var/lib/mlops-infra/cache/apps"


@pytest.fixture(scope="module")
def lab(three_workers):
    require_own_disk(three_workers, "worker-1")
    return three_workers


def test_a_full_store_is_waited_for_and_a_loss_is_reported(lab, ada):
    saved, lost = (started(ada, "sh", "-c", ON_CUE) for _ in range(2))
    fill_disk(lab, "worker-3", leave=1 / 5)
    try:
        wait_for(lambda: "no key writes" in lab.kubectl("-n mlops-ml logs deployment/keeper --tail 1"), 120, 3)
        for id_ in (saved, lost):
            cue(lab, id_)
        for id_ in (saved, lost):
            wait_for(lambda id_=id_: ada.listed(id_)["state"] == "saving", 120, 3)
        assert "store is full" in ada("ps").stdout and "not saved yet" in ada("pull", saved, rc=1).stderr
        for node in WORKERS:
            lab.on(node, f"touch -c -d '25 hours ago' {CACHE}/unsaved/run-{lost}-*/*")
        wait_for(lambda: ada.listed(lost)["state"] == "failed", 60, 3)
    finally:
        lab.on("worker-3", f"rm {FILLER}")
    ada("logs", "-f", saved)
    assert pulled(ada, saved) == ["runs/best.pt"]
    for command in (("logs", "-f"), ("pull",), ("stop",)):
        assert "are lost" in ada(*command, lost, rc=1).stderr
    wait_until_healthy(lab)


def test_a_run_that_fills_its_node_is_not_repeated_on_the_next(lab, ada):
    ada.write(
        "fill.py",
        """
        import os, shutil, time
        disk = shutil.disk_usage(".")
        os.posix_fallocate(os.open("large", os.O_CREAT | os.O_WRONLY), 0, disk.free - disk.total // 15)
        time.sleep(600)
    """,
    )
    assert "Its node ran out of disk space" in ada("run", "python", "fill.py", rc=1, timeout=420).stderr
    wait_until_healthy(lab, 600)
