"""A file outside the platform fills the only node's disk, and is then deleted."""

import json
import time

import pytest
from host_disks import FILLER, require_own_disk
from platform_lab import wait_for
from run_programs import ON_CUE, cue, pulled, started
from workbench_site import ONE_REPLICA

from mlops_infra.pod.contract.reserves import Reserves, Threshold
from mlops_infra.pod.contract.short_disk import SHORT_DISK

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/workbench/needed_images.py",
        "addons/workbench/templates/keep-images.sh.j2",
        "addons/workbench/templates/manifests/priority.yaml.j2",
        "doctor/evidence/largest.py",
        "kube/full_disks.py",
        "model/eviction.py",
        "phases/kubeadm/disk_thresholds.py",
        "pod/contract/reserves.py",
        "pod/contract/short_disk.py",
        "pod/watchdogs/node_state.py",
        "templates/hosts/largest.sh.j2",
    ),
    pytest.mark.independent,
]

NODE = "master-1"
FULL = f"the disk is full on {NODE}"


@pytest.fixture(scope="module")
def lab(one_node):
    require_own_disk(one_node, NODE)
    return one_node


@pytest.fixture
def shop(lab, ada):
    """An endpoint. Afterwards the disk has room again."""
    ada("serve", *ONE_REPLICA, "--port=8000", "--", "python", "-m", "http.server")
    yield
    lab.on(NODE, f"rm -f {FILLER}")
    ada("stop", "shop", "--yes")


def fill(lab, leave):
    """Leaves this part of the disk free, and returns when the caches have given nothing more for 15 s."""
    grown = time.monotonic()
    while time.monotonic() < grown + 15:
        free, size = map(int, lab.on(NODE, "df -B1 --output=avail,size /var/lib/kubelet | tail -n 1").split())
        if (more := int(free - size * leave)) > 32 * 2**20:
            lab.on(NODE, f"touch {FILLER}; fallocate -l $(($(stat -c %s {FILLER}) + {more})) {FILLER}")
            grown = time.monotonic()
        time.sleep(2)


def pods(lab, label):
    return json.loads(lab.kubectl(f"-n apps get pods -l {label} -o json"))["items"]


def test_an_image_that_is_no_longer_needed_loses_its_pin(lab):
    def is_pinned(name):
        return json.loads(lab.on(NODE, f"crictl inspecti {name}"))["status"]["pinned"]

    names = lab.on(NODE, "ctr -n k8s.io images list --quiet 2>/dev/null").split()
    unlisted, listed = (next(name for name in names if part in name) for part in ("/etcd:", "/library/python:"))
    lab.on(NODE, f"ctr -n k8s.io images label {unlisted} io.cri-containerd.pinned=pinned mlops-infra/needed=true")
    lab.on(NODE, "systemctl start mlops-infra-keep-images.service")
    wait_for(lambda: is_pinned(listed) and not is_pinned(unlisted), 60, 2)


def test_new_runs_wait_for_a_short_disk_and_replicas_still_start(lab, ada, shop):
    # Between the reserves of runs and of uploads. The store takes the run's code.
    size = int(lab.on(NODE, "df -B1 --output=size /var/lib/kubelet | tail -n 1"))
    reserves = Reserves(size, Threshold())
    leave = (reserves.runs + reserves.uploads) / 2 / size
    fill(lab, leave)
    wait_for(lambda: SHORT_DISK in lab.kubectl(f"get node {NODE} --show-labels"), 30, 1)
    waiting = ada.json("run", "-d", "echo", "late")["id"]
    wait_for(lambda: FULL in ada.listed(waiting)["reason"], 30, 2)
    lab.kubectl("-n apps delete pods -l mlops/endpoint=shop")
    wait_for(lambda: ada.call("shop")[0] == 200, 120, 2)
    assert ada.listed(waiting)["state"] == "waiting"
    lab.on(NODE, f"rm {FILLER}")
    ada.until_logged(waiting, "late\n", timeout=60)


def test_all_are_told_of_a_full_disk_and_all_works_again_when_it_has_room(lab, ada, shop):
    ended, running = (started(ada, "--cpus=0.05", "sh", "-c", ON_CUE) for _ in range(2))
    fill(lab, 0.2)
    wait_for(lambda: "will not help" in ada("usage").stdout, 60, 2)
    cue(lab, ended)
    wait_for(lambda: "disk is full" in ada.listed(ended)["reason"], 90, 2)
    ada.write("new.txt", str(time.time()))
    assert f"The disk of {NODE} is full" in ada("run", "-d", "true", rc=1).stderr
    assert f"The disk is full on {NODE}" in lab.run("--lab", "ml", "status").stdout
    said = lab.run("--lab", "doctor", "--only", "host.disk,workbench.unsaved").stdout
    assert FILLER in said and ended in said and "rmi" not in said

    images = {one["imageID"] for one in pods(lab, "mlops/endpoint=shop")[0]["status"]["containerStatuses"]}
    fill(lab, 0.08)
    wait_for(lambda: f"a replica waits: {FULL}" in ada("ps").stdout, 240, 3)
    events = "-n apps get events --field-selector reason=Evicted --sort-by .metadata.resourceVersion"
    evicted = lab.kubectl(f"{events} -o jsonpath={{..involvedObject.name}}").split()
    assert running in evicted[-2] and "shop" in evicted[-1]
    time.sleep(30)  # The kubelet deletes unused images every ten seconds.
    assert images <= set(lab.on(NODE, "ctr -n k8s.io images list --quiet").split())

    lab.on(NODE, f"rm {FILLER}")
    wait_for(lambda: ada.listed(ended)["state"] == "finished" and ada.call("shop")[0] == 200, 60, 2)
    assert pulled(ada, ended) == ["runs/best.pt"]
    ada.until_state(running, "running", timeout=30)
