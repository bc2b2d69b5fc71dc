"""A folder of `ml.folders` on one of three workers, for one team."""

import pytest
from folder_site import MOUNT, PATH, TOP, UP, add_folder, contents, create_pod
from platform_lab import wait_for
from workbench_site import ONE_REPLICA, Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/folders",
        "client/base/folders.py",
        "client/runs/mount_failures.py",
        "pod/contract/folders.py",
        "pod/jobs/folder_mounts.py",
        "pod/node_cache/folder_check.py",
    ),
]

NODE = "worker-3"
WRITE = "touch /data/new /data/inner/new /train/new 2>&1 | grep -c Read-only"
WRITE_IN_PYTHON = """
for folder in ("/data", "/data/inner", "/train"):
    try:
        open(f"{folder}/new", "w")
    except OSError as error:
        print(error.strerror)
"""


@pytest.fixture(scope="module")
def lab(three_workers):
    """Removing the folder at the end has to leave its files as they were."""
    lab = three_workers
    settings = lab.config.read_text()
    before = add_folder(lab, NODE, "small")
    try:
        lab(*UP)
        yield lab
    finally:
        lab.config.write_text(settings)
        lab(*UP)
        lab.kubectl("-n small delete pod reader --ignore-not-found")
        kinds = "pvc,pv,validatingadmissionpolicybindings,validatingadmissionpolicies"
        lab.kubectl(f"-n small delete {kinds} -l app.kubernetes.io/name=mlops-folders --wait=false")
    assert contents(lab, NODE) == before
    assert "/run/mlops-folders" not in lab.on(NODE, "cat /proc/mounts")
    assert "folders.mlops-infra" not in lab.kubectl("get nodes --show-labels")
    lab.on(NODE, f"umount {PATH}/inner && rm -r {TOP} /var/lib/mlops-infra/folder-mounts")


@pytest.fixture(scope="module")
def logged_in(lab):
    return Member.logged_in(lab, "fiona", "operator", "--team", "small")


def until_state(lab, state):
    wait_for(lambda: f" sets {state}" in lab.on(NODE, "cat /run/mlops-folders/status", check=False), 90, 2)


def test_a_run_lands_on_the_node_and_reads_but_cannot_write(ada):
    assert ada.json("ps", "--all")["folders"] == [{"name": "sets", "nodes": [NODE], "faults": {}}]
    data = ("--data=sets:/data", "--data=sets/train:/train")
    assert "cat\ndog\n3\n" in ada("run", "--cpus=0.1", *data, f"cat /train/a /data/inner/b; {WRITE}").stdout
    assert ada.lab.json("plan", "--only", "folders")["empty"]


def test_another_team_and_a_run_that_needs_another_node_are_refused(ada):
    assert "on the nodes with its data" in ada("run", "--gpus=1", "--data=sets:/data", "true", rc=1).stderr
    other = Member.logged_in(ada.lab, "oskar")
    assert "has no folder sets" in other("run", "--data=sets:/data", "true", rc=64).stderr
    assert "mlops-folder-" not in ada.lab.kubectl("-n apps get pvc")


def test_a_missing_part_fails_the_run_and_frees_its_room(ada):
    run = ada.json("run", "--cpus=0.1", "--data=sets/trian:/data", "true", rc=1, timeout=240)
    assert run["reason"] == "The folder sets has no trian."
    wait_for(lambda: "Failed" in ada.lab.kubectl(f"-n small get job run-{run['id']}"), 90, 2)


def test_a_pod_of_a_member_cannot_write_even_as_root(lab):
    assert "add `readOnly: true`" in create_pod(lab, "small", "pass")
    assert "created" in create_pod(lab, "small", WRITE_IN_PYTHON, readOnly=True)
    lab.kubectl("-n small wait pod/reader --for=jsonpath={.status.phase}=Succeeded --timeout=120s")
    assert lab.kubectl("-n small logs reader") == "Read-only file system\n" * 3


def test_an_endpoint_reads_it(ada):
    server = ("python", "-m", "http.server", "8000", "-d", "/data")
    try:
        ada("serve", *ONE_REPLICA, "--port=8000", "--data=sets/train:/data", "--", *server)
        assert ada.lab.kubectl("-n small exec deploy/serve-shop -c program -- cat /data/a") == "cat\n"
    finally:
        ada("stop", "shop", "--yes", rc=None)


def test_a_lost_mount_is_named_until_it_is_back(ada):
    lab = ada.lab
    lab.on(NODE, f"umount {PATH}/inner && systemctl restart mlops-infra-folders")
    try:
        until_state(lab, "unmounted")
        assert f"lacks a mount on {NODE}" in ada("run", "--data=sets:/data", "true", rc=1).stderr
        done = lab.run("--lab", "--json", "doctor", "--only", "folders")
        assert done.returncode and f"{PATH}/inner is not mounted" in done.stdout, done
    finally:
        lab.on(NODE, MOUNT)
    until_state(lab, "ok")
