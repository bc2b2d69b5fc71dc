"""A new PyTorch model with unchanged packages: the time until its first ready replica, beside the bare model server.

python bench/releases.py        exit 1: a bound is missed
"""

from __future__ import annotations

import json
import re
import shlex
import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path

from common import at_rest
from ml_platforms import ONE_NODE
from ml_site import ml_platform
from results import publish
from workbench_site import Member
from writers import API, CURL

from mlops_infra.client.serving.served_model import MODEL_PORT, SERVER_PACKAGES

PACKAGES = ["torch", *SERVER_PACKAGES]
TRAIN = f"""
    import mlflow, numpy, torch
    for _ in range(2):
        mlflow.pytorch.log_model(
            torch.nn.Linear(1024, 1024), name="model", registered_model_name="timed", serialization_format="pickle",
            pip_requirements={PACKAGES}, signature=mlflow.models.infer_signature(numpy.zeros((1, 1024), "float32")),
        )
"""
MODEL_MIB = 4
BARE = """
import socket, subprocess, sys, time
began = time.time()
server = subprocess.Popen(sys.argv[1:])
while socket.socket().connect_ex(("127.0.0.1", 8099)):
    assert server.poll() is None
    time.sleep(0.1)
print("seconds", time.time() - began)
server.terminate()
"""


def release(ada: Member, number: int) -> tuple[float, int]:
    """Returns the seconds from the command's start until a replica is ready, and the bytes of all versions then."""
    at_rest(20)
    began = time.time()
    run = ada.json("serve", f"models:/timed/{number}", "--detach", "--canary=20s", "--replicas=1", "--max-replicas=1")
    ready = []
    while not ready:
        time.sleep(10)
        pods = json.loads(ada.lab.kubectl(f"-n apps get pods -l mlops/version={run['id']} -o json"))["items"]
        conditions = [condition for pod in pods for condition in pod["status"].get("conditions", ())]
        ready = [one["lastTransitionTime"] for one in conditions if (one["type"], one["status"]) == ("Ready", "True")]
        if time.time() - began > 1800:
            sys.exit(ada("logs", run["id"]).stdout)
    ada("logs", "--follow", run["id"])
    listed = json.loads(ada.shell(f'{CURL} "{API}/mlflow-artifacts/artifacts?path={run["experiment_id"]}/versions"'))
    return datetime.fromisoformat(min(ready)).timestamp() - began, sum(int(one["file_size"]) for one in listed["files"])


def bare_seconds(ada: Member) -> float:
    """Starts the replica's command once more in its container, where all is installed and compiled."""
    deployment = json.loads(ada.lab.kubectl("-n apps get deployment serve-timed -o json"))
    command = deployment["spec"]["template"]["spec"]["containers"][0]["command"]
    words = ["python3", "-c", BARE, *(word.replace(str(MODEL_PORT), "8099") for word in command)]
    at_rest(20)
    said = ada.lab.kubectl(f"-n apps exec deployment/serve-timed -c program -- {shlex.join(words)}")
    return float(re.findall(r"seconds ([\d.]+)", said)[0])


def main() -> int:
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), **ONE_NODE) as lab:
        ada = Member.logged_in(lab, "bench")
        ada.write("requirements.txt", "\n".join(PACKAGES))
        ada.write("train.py", TRAIN)
        ada.mirror()
        ada("run", "python", "train.py", timeout=1800)
        try:
            first, before = release(ada, 1)
            second, after = release(ada, 2)
            bare = bare_seconds(ada)
        finally:
            ada("stop", "timed", "--yes", rc=None)
    added = (after - before) / 2**20
    lines = [
        f"One node, PyPI's torch with CUDA's libraries, and a model of {MODEL_MIB} MiB; once.",
        "",
        "| start | first ready replica, s | stored, MiB |",
        "|---|---|---|",
        f"| the first version | {first:.0f} | {before / 2**20:.0f} |",
        f"| a new model with the same packages | {second:.0f} | {added:.1f} |",
        f"| the bare model server | {bare:.0f} | |",
        "",
        f"The new model is ready {second - bare:.0f} s later than the bare server (bound 15).",
    ]
    publish("releases", "A new version of an endpoint", lines)
    return int(second - bare > 15 or added > MODEL_MIB + 1)


if __name__ == "__main__":
    sys.exit(main())
