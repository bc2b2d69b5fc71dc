"""Programs that the tests of runs start both on one node and on several, and the functions that steer them."""

from contextlib import contextmanager

from ml_site import wait_until_healthy
from platform_lab import wait_for

COUNTS = """
    import os, pathlib, sys, time
    file = pathlib.Path("outputs", os.environ.get("RANK", "step"))
    first = int(file.read_text()) if file.exists() else 0
    print("from", first)
    for step in range(first, first + 3 if first else int(sys.argv[1])):
        file.write_text(str(step))
        print("step", step)
        time.sleep(0.5)
"""
HALF_A_CHECKPOINT = """
    import os, pathlib, shutil, time
    if os.path.exists("runs"):
        print("with", *sorted(f"{file}={file.read_text()}" for file in pathlib.Path().glob("runs/*/*")))
        raise SystemExit
    os.makedirs("runs/checkpoint-1")
    for name in ("state", "weights"):
        pathlib.Path("runs/checkpoint-1", name).write_text("1")
    time.sleep(20)
    shutil.rmtree("runs/checkpoint-1")
    os.mkdir("runs/checkpoint-2")
    pathlib.Path("runs/checkpoint-2/state").write_text("2")
    with open("runs/checkpoint-2/weights", "w", buffering=1) as file:
        file.write("half\\n")
        time.sleep(20)
        print("ready")
        while not os.path.exists("/tmp/go"):
            time.sleep(0.2)
        b"x" * 2**29
"""
"""Leaves its second checkpoint unfinished, and runs out of memory on cue. Started again, it prints what it finds."""
CUE_IS_GIVEN = "(cd /tmp; [ -e go ])"
"""A command that named /tmp/go would have that file saved."""
ON_CUE = f"echo ready; until {CUE_IS_GIVEN}; do sleep 0.2; done; mkdir runs; head -c 3000000 /dev/urandom >runs/best.pt"


def started(member, *words):
    id_ = member.json("run", "-d", *words)["id"]
    member.until_logged(id_, "ready\n")
    return id_


def pod_of(lab, id_):
    return lab.kubectl(f"-n apps get pods -l mlops/id={id_} --field-selector status.phase=Running -o name").strip()


def cue(lab, id_):
    lab.kubectl(f"-n apps exec {pod_of(lab, id_)} -c program -- touch /tmp/go")


def pulled(member, id_, **options):
    top = f"outputs/{id_}/"
    return sorted(name.removeprefix(top) for name in member.json("pull", id_, **options)["files"])


@contextmanager
def without_mlflow(lab):
    replicas = lab.kubectl("-n mlops-ml get deployment mlflow -o jsonpath={.spec.replicas}")
    lab.kubectl("-n mlops-ml scale deployment mlflow --replicas 0")
    try:
        wait_for(lambda: "mlflow" not in lab.kubectl("-n mlops-ml get pods"), 90)
        yield
    finally:
        lab.kubectl(f"-n mlops-ml scale deployment mlflow --replicas {replicas}")
        wait_until_healthy(lab)
