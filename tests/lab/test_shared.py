"""The shared folder with `path`, on the lab's stand-in for a NAS."""

import json
import shlex
from contextlib import contextmanager

import pytest
from ml_site import ml_platform, series
from platform_lab import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600), pytest.mark.covers("addons/shared")]

PATH, NODE = "/mnt/ml", "worker-3"
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
UP = ("--lab", "up", "--yes", "--no-smoke", "--only", "shared")


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    ml = {"tracking": False, "registry": False, "shared": {"path": PATH}}
    teams = [{"name": "vision"}, {"name": "speech"}]
    with ml_platform(tmp_path_factory.mktemp("shared"), ml=ml, teams=teams, monitoring={"enabled": True}) as made:
        yield made
        made.kubectl("delete pods -A -l test=shared --grace-period=1")


def start(lab, name, script, *, team="vision", node=NODE, user=1000, volume=None, restart="Never"):
    container = {
        "name": "main",
        "image": "docker.io/library/python:3.13-slim",
        "command": ["sh", "-ec", f"umask 002; cd /shared; {script}"],
        "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
    }
    spec = {
        "nodeSelector": {"kubernetes.io/hostname": node},
        "restartPolicy": restart,
        "securityContext": {"runAsUser": user, "runAsGroup": user},
        "containers": [container],
        "volumes": [{"name": "shared", **(volume or {"persistentVolumeClaim": {"claimName": "mlops-shared"}})}],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"test": "shared"}}, "spec": spec}
    return lab.on(
        "master-1", f"echo {shlex.quote(json.dumps(pod))} | {KUBECTL} -n {team} create -f - 2>&1", check=not volume
    )


def output(lab, name, team="vision"):
    lab.kubectl(f"-n {team} wait pod/{name} --for=jsonpath={{.status.phase}}=Succeeded --timeout=180s")
    return lab.kubectl(f"-n {team} logs {name}")


def reaches(lab, state):
    wait_for(lambda: lab.on(NODE, "cat /run/mlops-shared/status").split()[1] == state, 60, 2)


def has_event(lab, pod, text):
    wait_for(lambda: text in lab.kubectl(f"-n vision events --for pod/{pod}"), 90, 2)


@contextmanager
def without_the_nas(lab):
    lab.on(NODE, f"mkdir -p /run/nas && mount --bind --make-private {PATH} /run/nas && umount -l {PATH}")
    try:
        yield
    finally:
        lab.on(NODE, f"umount -l {PATH}; mount --bind /run/nas {PATH} && umount -l /run/nas")
        reaches(lab, "ok")


def test_members_change_each_others_files_on_any_node_and_other_teams_see_none(lab):
    start(lab, "first", "mkdir -p notes; echo one >notes/file", node="worker-1")
    output(lab, "first")
    start(lab, "second", "echo two >>notes/file; cat notes/file; rm notes/file", user=2000)
    start(lab, "other", "ls -a . ..", team="speech")
    assert output(lab, "second") == "one\ntwo\n"
    assert not {"notes", "vision"} & set(output(lab, "other", "speech").split())


def test_a_pod_cannot_mount_the_storage_itself(lab):
    export = {"nfs": {"server": "10.119.42.10", "path": "/"}}
    assert "use the claim mlops-shared" in start(lab, "export", ":", node="none", volume=export)
    assert "hostPath" in start(lab, "path", ":", node="none", volume={"hostPath": {"path": PATH}})


def test_without_the_mount_pods_wait_until_it_is_back(lab):
    start(lab, "restarts", "until rm stop; do sleep 1; done", restart="Always")
    lab.kubectl("-n vision wait pod/restarts --for=condition=Ready --timeout=120s")
    with without_the_nas(lab):
        reaches(lab, "unmounted")
        lab.on("worker-1", f"touch {PATH}/vision/stop; echo kept >{PATH}/vision/kept")
        start(lab, "waits", "cat kept; rm kept")
        for words in (("--lab", "doctor", "--only", "shared"), UP):
            done = lab.run(*words)
            assert done.returncode and f"{PATH} is not mounted on {NODE}" in done.stdout + done.stderr, done
        has_event(lab, "waits", "/run/mlops-shared/teams/vision is not a directory")
        has_event(lab, "restarts", "failed to mkdir")
        wait_for(lambda: series(lab, f'ALERTS{{alertname="SharedFolderFails",node="{NODE}"}}'), 120, 3)
        assert lab.on(NODE, f"ls -A {PATH}") == ""
    assert output(lab, "waits") == "kept\n"


def test_a_copy_is_not_the_same_storage(lab):
    with without_the_nas(lab):
        copy = "copy=$(mktemp -d) && cp -a /run/nas/.mlops-infra-* $copy && chmod 755 $copy && mkdir $copy/vision"
        lab.on(NODE, f"{copy} && mount --bind $copy {PATH}")
        reaches(lab, "apart")
        done = lab.run(*UP)
        assert done.returncode and "is not the storage that most nodes" in done.stdout + done.stderr, done
        assert lab.on(NODE, f"test ! -d /run/mlops-shared/teams/vision && ls {PATH}") == "vision\n"


def test_up_replaces_a_deleted_claim(lab):
    lab.kubectl("-n apps delete pvc mlops-shared --timeout=60s")
    lab(*UP)
    lab.kubectl("-n apps wait pvc/mlops-shared --for=jsonpath={.status.phase}=Bound --timeout=60s")
    assert lab.json("plan", "--only", "shared")["empty"]
