"""A data set on a host of the lab, and a pod that a member has written for it."""

import json
import shlex

from failure_site import KUBECTL, configure

TOP = "/srv/test-folders"
PATH = f"{TOP}/sets"
MOUNT = f"mount --bind --make-private {TOP}/disk {PATH}/inner"
UP = ("--lab", "up", "--yes", "--no-smoke", "--only", "folders")
_FILL = f"""set -e
mkdir -p {PATH}/train {PATH}/inner {TOP}/disk
echo cat >{PATH}/train/a
echo dog >{TOP}/disk/b
mountpoint -q {PATH}/inner || {MOUNT}
chgrp -R 2000 {PATH}
chmod -R 770 {PATH}
"""
"""Only the group 2000 may read it. That may write too, so that nothing but the mount keeps a pod from it."""


def contents(lab, node):
    return lab.on(node, f"find {PATH} -printf '%p %U:%G %m %s %T@ %C@\\n' | sort")


def add_folder(lab, node, team):
    """Fills the folder `sets`, and adds it to cluster.yaml. Returns its contents."""
    lab.on(node, _FILL)
    folder = {"name": "sets", "path": PATH, "hosts": [node], "teams": [team], "group": 2000}
    configure(lab.config, ml={"folders": [folder]})
    return contents(lab, node)


def create_pod(lab, team, script, **claim):
    """Returns what kubectl says. The pod `reader` is root, and has the folder at /data and a part of it at /train."""
    container = {
        "name": "main",
        "image": "docker.io/library/python:3.13-slim",
        "command": ["python3", "-c", script],  # The lab builds this image without a shell.
        "volumeMounts": [
            {"name": "sets", "mountPath": "/data"},
            {"name": "sets", "mountPath": "/train", "subPath": "train"},
        ],
    }
    spec = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"fsGroup": 3000},
        "containers": [container],
        "volumes": [{"name": "sets", "persistentVolumeClaim": {"claimName": "mlops-folder-sets", **claim}}],
    }
    pod = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": spec})
    return lab.on("master-1", f"printf %s {shlex.quote(pod)} | {KUBECTL} -n {team} create -f - 2>&1", check=False)
