"""The first release of a PyTorch model, and one with unchanged packages, beside 0.5.0 and the bare model server.

python bench/releases.py        exit 1: a bound is missed

Each release builds its own platform of `init --ml` for one server. A training has left the wheels on the node.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
import tempfile
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from common import RELEASE, at_rest
from ml_site import ml_platform, running_lab
from platform_lab import PlatformLab
from results import publish
from workbench import earlier_platform, init_one_server, mirror
from workbench_site import Member
from writers import API, CURL

from mlops_infra.client.serving.masked_log import names_and_command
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
DISK_GIB = 52
"""Each copy of PyTorch takes 7 GiB, and the lab's usual disk is too small for all that 0.5.0 makes."""
FIRST_AIM = 60
MOST_LATER = 15
FIRST_ENDED = "the first version: the release has ended, s"
NEXT_READY = "a new model with the same packages: a ready replica, s"
NEXT_STORED = "a new model with the same packages: stored, MiB"
BARE_READY = "the bare model server, s"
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


@dataclass(frozen=True)
class Released:
    """The seconds from the command's start to a ready replica and to its end, and the MiB of all versions then."""

    ready: float
    ended: float
    stored: float


def release(ada: Member, number: int) -> Released:
    at_rest(20)
    began = time.time()
    run = ada.json("serve", f"models:/timed/{number}", "--detach", "--canary=20s", "--replicas=1", "--max-replicas=1")
    with ada.start("mlops", "logs", "--follow", run["id"], stdout=None, stderr=None) as follower:
        ready = []
        while not ready and follower.poll() is None:
            time.sleep(3)
            pods = json.loads(ada.lab.kubectl(f"-n apps get pods -l mlops/version={run['id']} -o json"))["items"]
            conditions = [condition for pod in pods for condition in pod["status"].get("conditions", ())]
            ready = [one for one in conditions if (one["type"], one["status"]) == ("Ready", "True")]
    ended = time.time() - began
    assert ada.listed(run["id"])["state"] == "finished"
    first_ready = datetime.fromisoformat(min(one["lastTransitionTime"] for one in ready)).timestamp()
    listed = json.loads(ada.shell(f'{CURL} "{API}/mlflow-artifacts/artifacts?path={run["experiment_id"]}/versions"'))
    stored = sum(int(one["file_size"]) for one in listed["files"])
    return Released(first_ready - began, ended, stored / 2**20)


def bare_seconds(ada: Member) -> float:
    """Starts the replica's command once more in its container, where all is installed and compiled."""
    deployment = json.loads(ada.lab.kubectl("-n apps get deployment serve-timed -o json"))
    _, command = names_and_command(deployment["spec"]["template"]["spec"]["containers"][0])
    words = ["python3", "-c", BARE, *(word.replace(str(MODEL_PORT), "8099") for word in command)]
    at_rest(20)
    said = ada.lab.kubectl(f"-n apps exec deployment/serve-timed -c program -- {shlex.join(words)}")
    return float(re.findall(r"seconds ([\d.]+)", said)[0])


def measure(lab: PlatformLab) -> dict[str, float]:
    """Returns the figures by their titles."""
    ada = Member.logged_in(lab, "bench")
    ada.write("requirements.txt", "\n".join(PACKAGES))
    ada.write("train.py", TRAIN)
    mirror(ada)
    ada("run", "python", "train.py", timeout=1800)
    first = release(ada, 1)
    second = release(ada, 2)
    figures = {
        "the first version: a ready replica, s": first.ready,
        FIRST_ENDED: first.ended,
        "the first version: stored, MiB": first.stored,
        NEXT_READY: second.ready,
        NEXT_STORED: second.stored - first.stored,
        BARE_READY: bare_seconds(ada),
    }
    print(figures, flush=True)
    return figures


def main() -> int:
    if running_lab():
        sys.exit("A first release needs a new platform. Unset MLOPS_INFRA_TEST_PLATFORM.")
    os.environ["MLOPS_INFRA_LAB_DISK_GIB"] = str(DISK_GIB)
    with tempfile.TemporaryDirectory() as folder, earlier_platform(Path(folder)) as lab:
        before = measure(lab)
    with (
        tempfile.TemporaryDirectory() as folder,
        ml_platform(Path(folder), write=lambda lab: init_one_server(lab, "--backup-to=nowhere")) as lab,
    ):
        today = measure(lab)
    later = today[NEXT_READY] - today[BARE_READY]
    lines = [
        f"One server, PyPI's torch with CUDA's libraries, and a model of {MODEL_MIB} MiB; once.",
        "",
        f"| what | {RELEASE} | today | ratio |",
        "|---|---|---|---|",
        *(f"| {name} | {old:.1f} | {today[name]:.1f} | {today[name] / old:.2f} |" for name, old in before.items()),
        "",
        f"The aim for the first release is {FIRST_AIM} s. "
        f"The new model is ready {later:.0f} s later than the bare server (bound {MOST_LATER}).",
    ]
    publish("releases", "A new version of an endpoint", lines)
    return int(today[FIRST_ENDED] > FIRST_AIM or later > MOST_LATER or today[NEXT_STORED] > MODEL_MIB + 1)


if __name__ == "__main__":
    sys.exit(main())
