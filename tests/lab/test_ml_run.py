"""`mlops run` and `mlops notebook`, on a single node with two GPUs."""

import json
import os
import pty
import re
import shutil
import signal
import sys
from pathlib import Path

import pytest
from ml_platforms import NODE
from ml_site import User, install
from platform_lab import wait_for
from run_programs import COUNTS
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
        "pod/agent_steps",
        "pod/common",
        "pod/contract",
        "pod/jobs/objects.py",
        "pod/watchdogs",
    ),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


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
    assert [one["key"] for one in data["metrics"] if not one["key"].startswith("system/")] == ["loss"]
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
        (["--time", "10s", "sleep", "600"], 124, "It reached its time limit"),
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
    lab.on(NODE, "sed -i s/value=580/value=550/ /usr/bin/nvidia-smi")
    try:
        done = ada("run", "--gpus", "1", "true", rc=1)
    finally:
        lab.on(NODE, "sed -i s/value=550/value=580/ /usr/bin/nvidia-smi")
    assert "needs NVIDIA's driver 580" in done.stderr and "installing" not in done.stdout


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
    # A restore of etcd passes no admission. Through the API, only the Job's own grant may create it with its login.
    grant = job["metadata"]["labels"]["mlops/login"].partition("-")[0]
    create = f"create --as ada:{grant} --as-group system:masters"
    lab.kubectl(f"{create} -f - <<'END'\n{json.dumps(secret)}{json.dumps(job)}\nEND")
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


@pytest.mark.parametrize(("answer", "left"), [(b"n\n", 1), (b"y\n", 0)])
def test_ctrl_c_asks(ada, answer, left):
    keyboard, terminal = pty.openpty()
    words = ("env", "TERM=xterm", "mlops", "run", "sh", "-c", "echo on; exec sleep 600")
    with ada.start(*words, stdin=terminal, stderr=terminal) as client:
        assert client.stdout.readline() == "on\n"
        client.send_signal(signal.SIGINT)
        os.write(keyboard, answer)
        assert client.wait(30) == 130 and b"keeps running in the background" in os.read(keyboard, 4096)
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
            assert lab.on(NODE, f"curl -s {address}:8888; echo $?") == "7\n"
            assert ada.shell(f"curl -so /dev/null -w %{{http_code}} {url.partition('/lab')[0]}/api/kernels") == "403"
            lab.on("lb-1", "systemctl restart haproxy")
            ada.run(*browser, url, code, "logged")
            assert client.wait(180) == 0 and "is idle" in client.stdout.read()
        finally:
            client.kill()
    ada("pull", run["id"])
    (logged,) = re.findall(r"run (\w{32}) logged", (ada.folder / "Untitled.ipynb").read_text())
    assert ada.tracked(logged)["data"]["metrics"] and not ada.nodes_of(f"mlops/id={run['id']}")
