#!/usr/bin/env python3
"""From code to a served model: `pipeline.py build | push | train [KIND] | compare | release`.

It needs kubectl, buildah, and the variables of `mlops-infra access kubeconfig --role operator`. Exit code 1: the step
has failed, or the new model was turned down.
"""

import base64
import hashlib
import json
import os
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from string import Template

HERE = Path(__file__).resolve().parent
NAME, CANARY, ALIAS = "wine", "wine-canary", "champion"
SOURCES = ("Dockerfile", "requirements.txt", "train.py", "compare.py", "serve.py")
JUDGED, TOLERATED, PATIENCE = 40, 2, 600
"""A canary must answer this many requests, with at most so many failures, within so many seconds."""


def run(*words, text=None):
    done = subprocess.run(words, input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{shlex.join(map(str, words[:4]))} has failed:\n{done.stderr[-2000:]}")
    return done.stdout.strip()


def image():
    """Named for its sources, so that a tag never changes its content."""
    tag = hashlib.sha256(b"".join((HERE / name).read_bytes() for name in SOURCES)).hexdigest()[:12]
    return f"{os.environ['REGISTRY']}/{NAME}:{tag}"


def manifest(file, **values):
    return Template((HERE / "deploy" / file).read_text()).substitute(values, IMAGE=image())


def apply(text):
    run("kubectl", "apply", "--server-side", "--force-conflicts", "-f", "-", text=text)


def mlflow(path, **fields):
    """A request to MLflow's REST API: a POST if there are fields."""
    login = f"{os.environ['MLFLOW_TRACKING_USERNAME']}:{os.environ['MLFLOW_TRACKING_PASSWORD']}"
    headers = {
        "Authorization": f"Basic {base64.b64encode(login.encode()).decode()}",
        "Content-Type": "application/json",
    }
    url, body = f"{os.environ['MLFLOW_TRACKING_URI']}/api/2.0/mlflow/{path}", json.dumps(fields).encode()
    trust = ssl.create_default_context(cafile=os.environ.get("MLFLOW_TRACKING_SERVER_CERT_PATH"))
    with urllib.request.urlopen(
        urllib.request.Request(url, body if fields else None, headers), context=trust
    ) as answer:
        return json.load(answer)


def share_login():
    """Pods use this login, at MLflow's address inside the cluster."""
    login = {name: os.environ[name] for name in ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD")}
    data = login | {"MLFLOW_TRACKING_URI": "http://mlflow.mlops-ml:5000"}
    apply(json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "wine-mlflow"}, "stringData": data}))


def build():
    run("buildah", "build", "--layers", *shlex.split(os.environ.get("BUILD_OPTIONS", "")), "--tag", image(), HERE)
    print("built", image())


def push():
    with tempfile.TemporaryDirectory() as folder:
        if authority := os.environ.get("REGISTRY_CA"):
            shutil.copyfile(authority, Path(folder, "ca.crt"))
        access = ("--cert-dir", folder, "--authfile", Path(folder, "logins"))
        user = ("--username", os.environ["REGISTRY_USER"], "--password-stdin")
        run("buildah", "login", *access, *user, os.environ["REGISTRY"], text=os.environ["REGISTRY_PASSWORD"])
        run("buildah", "push", *access, image())
    print("pushed", image())


def job(step, *arguments, card=None):
    """Runs STEP.py in the cluster, and prints its last line."""
    share_login()
    command, limits = json.dumps(["python", f"{step}.py", *arguments]), json.dumps({card: 1} if card else {})
    text = manifest("job.yaml", STEP=step, COMMAND=command, CARD=limits)
    name = run("kubectl", "create", "-o", "name", "-f", "-", text=text)
    print(name, "is in the queue" + (f", for one {card}" if card else ""), flush=True)
    holding = 'jsonpath={.status.conditions[?(@.status=="True")].type}'
    while not (ended := {"Complete", "Failed"} & set(run("kubectl", "get", name, "-o", holding).split())):
        pods = run("kubectl", "get", "pods", "-l", f"job-name={name.partition('/')[2]}", "-o", "jsonpath={..waiting}")
        if "ImagePullBackOff" in pods:
            run("kubectl", "delete", name)
            sys.exit(f"{image()} cannot be pulled: run the steps build and push")
        time.sleep(2)
    lines = [line for line in run("kubectl", "logs", name).splitlines() if line.strip()]
    print("\n".join([line for line in lines if line.startswith("version ")] or lines[-20:]))
    sys.exit(int("Failed" in ended))


def train(kind="linear"):
    nodes = json.loads(run("kubectl", "get", "nodes", "-o", "json"))["items"]
    offered = (pair for node in nodes for pair in node["status"]["allocatable"].items())
    job("train", kind, card=next((name for name, count in offered if "nvidia.com/" in name and count != "0"), None))


def compare():
    job("compare")


def serve(name, version):
    apply(manifest("server.yaml", NAME=name, VERSION=version))
    if name == NAME:
        apply(manifest("scaling.yaml"))
        # A new Deployment has one pod until its autoscaler acts.
        if run("kubectl", "get", "deployment", NAME, "-o", "jsonpath={.spec.replicas}") == "1":
            run("kubectl", "scale", f"deployment/{NAME}", "--replicas=2")
    run("kubectl", "rollout", "status", f"deployment/{name}", f"--timeout={PATIENCE}s")
    host = os.environ["REGISTRY"].replace("registry.", f"{NAME}.", 1).partition(":")[0]
    apply(manifest("ingress.yaml", NAME=name, HOST=host, CANARY=json.dumps(name == CANARY)))
    time.sleep(5)  # until all ingress controllers have read it


def judge():
    """Why the canary is turned down; nothing if it is good."""
    space, ends = (
        run("kubectl", "get", "service", CANARY, "-o", "jsonpath={.metadata.namespace}"),
        time.time() + PATIENCE,
    )
    while time.time() < ends:
        text = run("kubectl", "get", "--raw", f"/api/v1/namespaces/{space}/services/{CANARY}:http/proxy/metrics")
        counts = {
            key: float(n) for key, n in re.findall(r'^model_predictions_total.*outcome="(\w+)".* (.+)', text, re.M)
        }
        failed, total = counts.get("failed", 0), sum(counts.values())
        if failed > TOLERATED:
            return f"{failed:.0f} of its {total:.0f} requests have failed"
        if total >= JUDGED:
            return ""
        time.sleep(1)
    return f"it got fewer than {JUDGED} requests"


def release():
    """Serves the version that has the alias. If another one is served, a canary decides."""
    share_login()
    new = mlflow(f"registered-models/alias?name={NAME}&alias={ALIAS}")["model_version"]["version"]
    served = 'jsonpath={..env[?(@.name=="MODEL_VERSION")].value}'
    old = run("kubectl", "get", "deployment", NAME, "--ignore-not-found", "-o", served)
    try:
        if old not in ("", new):
            try_canary(new, old)
        serve(NAME, new)
    finally:
        if run("kubectl", "delete", "ingress", CANARY, "--ignore-not-found"):
            time.sleep(5)  # its Service must outlast its traffic
        run("kubectl", "delete", "deployment,service", CANARY, "--ignore-not-found")
    print(f"version {new} is served")


def try_canary(new, old):
    """Unless it passes, the alias goes back: also if it does not start, or this program is interrupted."""
    try:
        serve(CANARY, new)
        print(f"version {new} gets a tenth of the requests", flush=True)
        if why := judge():
            sys.exit(f"version {new} is rolled back: {why}")
    except BaseException:
        mlflow("registered-models/alias", name=NAME, alias=ALIAS, version=old)
        raise


if __name__ == "__main__":
    steps = {step.__name__: step for step in (build, push, train, compare, release)}
    if len(sys.argv) < 2 or sys.argv[1] not in steps or "REGISTRY" not in os.environ:
        sys.exit(__doc__)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit("interrupted"))
    steps[sys.argv[1]](*sys.argv[2:3])
