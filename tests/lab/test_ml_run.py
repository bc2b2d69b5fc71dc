"""`mlops run` and `mlops notebook`, on a platform with two GPU workers."""

import json
import os
import pty
import re
import shutil
import signal
import sys
from pathlib import Path

import pytest
from ml_site import User, install, wait_until_healthy
from platform_lab import wait_for
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "client/api.py",
        "client/base",
        "client/cli/attached.py",
        "client/main.py",
        "client/runs",
        "docs/reference/python-client.md",
        "pod/agent.py",
        "pod/common",
        "pod/jobs/objects.py",
        "pod/saving/resume.py",
        "pod/watchdogs",
    ),
    pytest.mark.independent,
]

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


@pytest.fixture(scope="module")
def lab(workbench):
    return workbench


def test_a_failed_run_keeps_its_log_and_outputs_after_its_pod(lab, ada):
    ada.write(".env", "KEY=1")
    script = 'ls -A; echo "$A ${#TOKEN}"; mkdir outputs/a; echo 1 >"outputs/a/ü #?%.txt"; echo oh >&2; exit 7'
    run = ada.json("run", "-e", "A=$(HOME) $$", "--secret", "TOKEN", "--", "sh", "-c", script, rc=7)
    specs, logins = lab.kubectl("-n apps get pods,jobs -o json"), ada.json("env")
    assert not any(
        one in specs for one in ("s3cr3t", logins["MLFLOW_TRACKING_PASSWORD"], logins["AWS_SECRET_ACCESS_KEY"])
    )
    lab.kubectl(f"-n apps delete job run-{run['id']} --cascade=foreground")
    assert ada("logs", run["id"]).stdout == "outputs\n$(HOME) $$ 19\noh\n"
    (file,) = ada.json("pull", run["id"])["files"]
    assert file.endswith("a/ü #?%.txt") and (ada.folder / file).read_text() == "1\n"
    assert ada.tracked(run["run"])["info"]["status"] == "FAILED"
    wait_for(lambda: run["id"] not in lab.kubectl("-n apps get secrets"))


def test_a_run_uses_mlflow_and_s3_and_can_be_repeated(ada):
    ada.write("requirements.txt", "mlflow-skinny==3.18.0\nboto3\n")
    ada.write(
        "train.py",
        """
        import boto3, mlflow, shutil
        mlflow.set_experiment("own")
        with mlflow.start_run():
            mlflow.log_metric("loss", 0.5)
        boto3.client("s3").put_object(Bucket="datasets", Key="from-a-run", Body=b"1")
        print("first version", shutil.disk_usage("/dev/shm").total > 2**30)
    """,
    )
    ada.shell("git init -q && git add . && git -c user.name=a -c user.email=a@example.test commit -qm first")
    ada.mirror()
    run = ada.json("run", "python", "train.py")
    data = ada.tracked(run["run"])["data"]
    assert [one["key"] for one in data["metrics"]] == ["loss"]
    assert {"key": "mlflow.source.git.commit", "value": ada.shell("git rev-parse HEAD").strip()} in data["tags"]
    ada.write("train.py", "raise SystemExit(3)")
    assert "first version True" in ada("run", "--again", run["id"]).stdout


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        (["--memory", "64M", "python", "-c", "b'x' * 2**29"], 137, "ran out of memory (64Mi)"),
        (["bash", "-c", "echo 1 >/dev/full"], 1, "is full"),
        (["--with", "no-such-package==1", "true"], 1, "dependencies cannot be installed"),
        (["--gpus", "3", "true"], 1, "no node has more than 2"),
        (["--gpus", "2", "--nodes", "3", "true"], 1, "even empty nodes hold only 2"),
        (["--time", "10s", "sleep", "600"], 124, "Its time is up"),
        (["--image", "docker.io/library/None:1", "true"], 1, "cannot be pulled"),
        (["no-such-program"], 127, "no-such-program is not installed"),
    ],
)
def test_a_failure_is_named(ada, words, code, said):
    assert said in ada("run", *words, rc=code, timeout=120).stderr


def test_a_driver_that_is_too_old_is_named_before_anything_is_installed(lab, ada):
    ada.write("requirements.txt", "cuda-toolkit>=13,<14\n")
    ada.mirror()
    # The version of Debian 13's driver, in the stand-in for nvidia-smi.
    for node in ("worker-1", "worker-2"):
        lab.on(node, "sed -i s/value=580/value=550/ /usr/bin/nvidia-smi")
    try:
        done = ada("run", "--gpus", "1", "true", rc=1)
    finally:
        for node in ("worker-1", "worker-2"):
            lab.on(node, "sed -i s/value=550/value=580/ /usr/bin/nvidia-smi")
    assert "needs NVIDIA's driver 580" in done.stderr and "installing" not in done.stdout


def test_a_run_says_why_it_waits_and_starts_when_another_is_stopped(ada):
    first = ada.json("run", "-d", "--gpus", "2", "--nodes", "2", "sh", "-c", "echo rank $RANK; exec sleep 600")["id"]
    ada.until_logged(first, "[1] rank 1")
    second = ada.json("run", "-d", "--gpus", "1", "echo", "mine")["id"]
    wait_for(lambda: "no node has any free" in ada.listed(second)["reason"], 30)
    ada("stop", first)
    assert ada("logs", "-f", second).stdout == "mine\n"


def test_the_program_of_a_shell_script_has_time_for_a_checkpoint(ada):
    ada.write("inner.sh", "trap 'sleep 2; echo 1 >outputs/last; exit' TERM; echo on; while :; do sleep 1; done")
    id_ = ada.json("run", "-d", "sh", "-c", "sh inner.sh; echo never")["id"]
    ada.until_logged(id_, "on")
    ada("stop", id_)
    assert ada.json("pull", id_)["files"] == [f"outputs/{id_}/last"]


def test_a_job_that_a_backup_brings_back_does_not_run_again(lab, ada):
    id_ = ada.json("run", "echo", "once")["id"]
    job, secret = json.loads(lab.kubectl(f"-n apps get job,secret run-{id_} -o json"))["items"]
    lab.kubectl(f"-n apps wait --for=condition=Complete job/run-{id_}")
    lab.kubectl(f"-n apps delete job run-{id_} --cascade=foreground")
    wait_for(lambda: id_ not in lab.kubectl("-n apps get secrets"))
    del job["spec"]["selector"], job["metadata"]["annotations"]["mlops/result"], secret["metadata"]["ownerReferences"]
    pod = job["spec"]["template"]
    pod["metadata"] = {
        "labels": {"mlops/id": id_},
        "annotations": {"mlops/run": pod["metadata"]["annotations"]["mlops/run"]},
    }
    for added_by_kueue in ("schedulingGates", "nodeSelector"):
        pod["spec"].pop(added_by_kueue, None)
    lab.kubectl(f"create -f - <<'END'\n{json.dumps(secret)}{json.dumps(job)}\nEND")
    assert ada("logs", "-f", id_, timeout=90).stdout == "once\n"
    lab.kubectl(f"-n apps wait --for=condition=Complete job/run-{id_} --timeout=60s")


def test_the_example_of_the_python_api(ada):
    page = Path(__file__).parents[2] / "docs/reference/python-client.md"
    ada.write("example.py", re.search(r"```python\n(.*?)```", page.read_text(), re.DOTALL)[1])
    ada.write("train.py", "import os; print('trained'); open('outputs/model', 'w').write(os.environ['EPOCHS'])")
    try:
        said = ada.run(sys.executable, "example.py").stdout
        assert "trained\n" in said and "https://shop." in said and ada.call("shop", "/outputs/model") == (200, "3")
    finally:
        ada("stop", "shop", "--yes", rc=None)


def test_a_failing_rank_ends_the_others(ada):
    ada("run", "--nodes", "2", "sh", "-c", "[ $RANK = 0 ] && exec sleep 600; exit 9", rc=9, timeout=120)


@pytest.mark.parametrize(("answer", "left"), [(b"n\n", 1), (b"y\n", 0)])
def test_ctrl_c_asks(ada, answer, left):
    keyboard, terminal = pty.openpty()
    words = ("env", "TERM=xterm", "mlops", "run", "sh", "-c", "echo on; exec sleep 600")
    with ada.start(*words, stdin=terminal, stderr=terminal) as client:
        assert client.stdout.readline() == "on\n"
        client.send_signal(signal.SIGINT)
        os.write(keyboard, answer)
        assert client.wait(30) == 130 and b"goes on without you" in os.read(keyboard, 4096)
    assert len(ada.json("ps")["runs"]) == left


def test_a_viewer_only_reads_and_old_grants_work(lab, ada):
    run, eve = ada.json("run", "echo", "hello"), Member.logged_in(lab, "eve", "viewer")
    assert eve("logs", run["id"]).stdout == "hello\n"
    assert "does not allow" in eve("run", "true", rc=1).stderr
    old = User.granted(lab, "old").variables.with_suffix("")
    old.write_text(old.read_text().partition("\nextensions:")[0])
    eve("login", old)
    eve("run", "true")


def test_a_lost_connection_loses_no_line(lab, ada):
    ada.write("count.py", COUNTS)
    with ada.start("mlops", "run", "python", "count.py", "60") as client:
        assert client.stdout.readline() == "from 0\n"
        lab.on("lb-1", "systemctl stop haproxy; sleep 8; systemctl start haproxy")
        assert client.stdout.read() == "".join(f"step {step}\n" for step in range(60))
        assert client.wait() == 0 and "connection is lost" in client.stderr.read()


def test_a_notebook_works_in_a_browser_and_ends_when_idle(lab, ada, tmp_path_factory):
    ada.write("requirements.txt", "mlflow-skinny==3.18.0\n")
    ada.mirror()
    browser = [*install(tmp_path_factory.mktemp("browser"), "playwright"), sys.executable]
    browser += [Path(__file__).with_name("notebook_browser.py"), shutil.which("chromium")]
    code = "import mlflow, time; mlflow.log_metric('m', 1); time.sleep(70); "
    code += "print('run', mlflow.active_run().info.run_id, 'logged')"
    with ada.start("mlops", "notebook", "--gpus", "1", "--idle", "40s", "--no-browser") as client:
        try:
            url = next(line for line in client.stdout if line.startswith("http")).strip()
            (run,) = ada.json("ps")["runs"]
            address = lab.kubectl(f"-n apps get pods -l mlops/id={run['id']} -o jsonpath={{..status.podIP}}")
            assert lab.on("master-1", f"curl -s {address}:8888; echo $?") == "7\n"
            assert ada.shell(f"curl -so /dev/null -w %{{http_code}} {url.partition('/lab')[0]}/api/kernels") == "403"
            lab.on("lb-1", "systemctl restart haproxy")
            ada.run(*browser, url, code, "logged")
            assert client.wait(180) == 0 and "is idle" in client.stdout.read()
        finally:
            client.kill()
    ada("pull", run["id"])
    (logged,) = re.findall(r"run (\w{32}) logged", (ada.folder / "Untitled.ipynb").read_text())
    assert ada.tracked(logged)["data"]["metrics"] and not ada.nodes_of(f"mlops/id={run['id']}")


@pytest.mark.parametrize(("nodes", "loss"), [(1, "drain"), (2, "drain"), (1, "power")])
def test_a_run_goes_on_elsewhere_from_its_outputs(lab, ada, nodes, loss):
    ada.write("count.py", COUNTS)
    id_ = ada.json("run", "-d", "--nodes", nodes, "python", "count.py", "9999")["id"]
    ada.until_logged(id_, "step 40" if loss == "power" else "step 4")
    node = ada.nodes_of(f"mlops/id={id_}")[0]
    try:
        if loss == "drain":
            lab.kubectl(f"drain {node} --pod-selector mlops/id --delete-emptydir-data")
        else:
            lab("lab", "fail", "cable", node)
            lab("lab", "fail", "power", node)
        log = ada("logs", "-f", id_, timeout=300).stdout
        lab.kubectl(f"-n apps wait --for=condition=Complete job/run-{id_} --timeout=90s")
    finally:
        lab.kubectl(f"uncordon {node}") if loss == "drain" else lab("lab", "heal")
    assert len(re.findall(r"from [1-9]", log)) == nodes and f"again on {node}" not in log
    wait_until_healthy(lab)


def test_a_run_that_fills_its_node_is_not_repeated_on_the_next(ada):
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
