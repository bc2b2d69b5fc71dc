"""Runs on a platform where a node's disk is nearly full."""

import pytest
from host_disks import FILLER, fill_disk, require_own_disk
from ml_site import wait_until_healthy
from platform_lab import wait_for
from run_programs import ON_CUE, cue, pulled, started

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "pod/saving/rescue.py", "pod/snapshots/spool.py", "pod/watchdogs/disk.py", "pod/watchdogs/reserve.py"
    ),
    pytest.mark.independent,
]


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
        assert "disk is full" in ada("ps").stdout and "not saved yet" in ada("pull", saved, rc=1).stderr
        ada("rm", lost, "--unsaved", "--yes")
        wait_for(lambda: ada.listed(lost)["state"] == "failed", 60, 3)
    finally:
        lab.on("worker-3", f"rm {FILLER}")
    ada.until_state(saved, "finished")
    assert pulled(ada, saved) == ["runs/best.pt"]
    for command in (("logs", "-f"), ("pull",), ("stop",)):
        assert "are lost" in ada(*command, lost, rc=1).stderr
    wait_until_healthy(lab)


def test_a_run_that_fills_its_node_is_stopped_and_no_other_pod(lab, ada):
    ada.write(
        "fill.py",
        """
        import os, pathlib, shutil, time
        pathlib.Path("outputs/small").write_text("kept")
        disk = shutil.disk_usage(".")
        os.posix_fallocate(os.open("large", os.O_CREAT | os.O_WRONLY), 0, disk.free - disk.total // 5)
        time.sleep(600)
    """,
    )
    neighbours = started(ada, "--nodes=3", "--cpus=0.1", "sh", "-c", "echo 1 >outputs/a; echo ready; sleep 900")
    run = ada.json("run", "-d", "python", "fill.py")["id"]
    wait_for(lambda: "they wait on" in ada.listed(run)["reason"], 300, 3)
    assert ada.listed(run)["state"] == "saving"
    ada("rm", run, "--unsaved", "--yes")
    ada.until_state(run, "failed")
    assert "Its node ran out of disk space" in ada.listed(run)["reason"] and pulled(ada, run, rc=1) == ["small"]
    assert ada.listed(neighbours)["state"] == "running" and "started again" not in ada("logs", neighbours).stdout
    wait_until_healthy(lab, 600)
