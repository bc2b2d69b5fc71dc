"""What the members of a team do on a single node: replace a model, open a shell, and miss /shared."""

import json
import os
import re
import signal
import subprocess
import time
from dataclasses import replace

import pytest
from ml_platforms import NODE
from ml_site import series
from platform_lab import wait_for
from workbench_site import ONE_REPLICA, Member, left_by_smoke

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/workbench/host.py", "addons/workbench/templates/tools", "client/runs/ssh.py", "client/self_test.py"
    ),
    pytest.mark.covers("client/runs/exec_command.py", "client/runs/exec_channel.py", "client/runs/exec_setup.py"),
    pytest.mark.covers("client/runs/exec_sync.py", "client/runs/exec_receiver.py", "client/cli/exec_commands.py"),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def logged_in(lab):
    return Member.logged_in(lab, "ada", "operator", "--team", "vision")


@pytest.fixture(scope="module")
def sam(lab):
    return Member.logged_in(lab, "sam", "operator", "--team", "speech")


def test_a_model_that_fills_its_teams_gpus_is_replaced(ada):
    def serve(version, *options, rc=0):
        line = f"test {version} != broken && echo {version} >version && exec python -m http.server"
        return ada("serve", "--name=shop", "--port=8000", "--gpus=1", "--replicas=1", *options, line, rc=rc)

    def served():
        return ada.call("shop-vision", "/version", key=key)

    serve("one")
    try:
        key = ada("key", "shop").stdout.strip()
        assert "Add --replace" in serve("two", rc=1).stderr
        assert "the old version answers again" in serve("broken", "--replace", rc=1).stdout
        assert served() == (200, "one\n")
        assert "will not answer" in serve("two", "--replace", "--canary=2s").stderr and served() == (200, "two\n")
        ada("rollback", "shop")
        assert served() == (200, "one\n")
    finally:
        ada("stop", "shop", "--yes")


def test_prometheus_counts_the_requests_to_an_endpoint_outside_the_teams(lab, ada):
    olga = replace(Member.logged_in(lab, "olga"), folder=ada.folder)
    olga.write("index.html", "hello")
    olga("serve", *ONE_REPLICA, "--port=8000", "--", "python", "-m", "http.server")
    try:
        assert olga.call("shop")[0] == 200
        asked = 'mlops_endpoint_requests_total{namespace="apps", endpoint="shop", caller="default", code="200"} > 0'
        wait_for(lambda: series(lab, asked), 120, 3)
    finally:
        olga("stop", "shop", "--yes")


def test_a_pod_cannot_choose_a_class_that_takes_the_gpus_of_others(lab):
    """tests/shell/test_user_rights.py has the classes of the system."""
    spec = json.dumps({"spec": {"priorityClassName": "mlops-queued"}})
    said = lab.kubectl(f"-n vision run x --image=x --dry-run=server --overrides='{spec}' 2>&1 || :")
    assert re.search("team-priorities' denied request: .*priority class", said), said


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_smoke_test_leaves_nothing(lab, ada, number):
    lab("mirror", "add", "--package", "six", timeout=600)
    with ada.start("sh", "-c", "echo $$; exec mlops-infra --lab smoke --ml") as test:
        process = int(test.stdout.readline())
        if number == signal.SIGINT:
            wait_for(lambda: "serve-mlops-infra-smoke" in lab.kubectl("get deployments -A"), 300, 0.5)
        else:
            wait_for(lambda: lab.kubectl("-n apps get pods -l mlops/id --field-selector status.phase=Running -o name"))
        os.kill(process, number)
        said = test.communicate(timeout=300)[1]
    assert test.returncode == 130 and "ok: a user logs in" in said and "left behind" not in said, said
    assert not left_by_smoke(lab)
    assert all(job["status"].get("conditions") for job in json.loads(lab.kubectl("-n apps get jobs -o json"))["items"])


def test_openssh_works_and_keeps_a_notebook_awake(lab, ada, sam):
    ada.write("marker", "in the project")
    ada.mirror()
    id_ = ada("notebook", "--detach", "--idle=20s", "--secret=TOKEN").stdout.strip()
    with ada.start("mlops", "ssh", id_, stdin=subprocess.PIPE) as shell:
        said = ada("ssh", id_, "--", "cat marker; echo $TOKEN; python -c 'import jupyterlab' && exit 7", rc=7).stdout
        assert said == "in the projects3cr3t-of-the-shell\n"
        assert "No run" in sam("ssh", id_, rc=1).stderr
        script = f"""
            set -ex; export HOME=$MLOPS_HOME; cd; mlops ssh {id_} --config >&2; unset MLOPS_HOME
            host=mlops-{id_} own="-F $HOME/.ssh/config"
            head -c 30M /dev/urandom >sent
            scp $own sent $host:/tmp/first
            rsync -e "ssh $own" $host:/tmp/first second
            scp -O $own second $host:/tmp/third
            ssh $own $host cat /tmp/third | cmp - sent
            ssh $own -tt $host ls -l /proc/self/fd/0
            (printf 'GET /api HTTP/1.0\\r\\n\\r\\n'; sleep 10) | ssh $own -W 127.0.0.1:8888 $host
        """
        said = ada.shell(script, timeout=200)
        assert "/dev/pts/" in said and '"version"' in said
        time.sleep(50)
        assert shell.communicate("echo still here", timeout=60)[0] == "still here\n"
    ada.until_state(id_, "finished")
    assert "has ended" in ada("ssh", id_, rc=1).stderr


def test_exec_runs_an_edit_and_lets_the_notebook_end(ada):
    ada.write("edited.py", "print('first')")
    ada.write("obsolete", "")
    ada.mirror()
    id_ = ada("notebook", "--detach", "--idle=40s").stdout.strip()
    assert ada("exec", id_, "--", "python", "edited.py").stdout == "first\n"
    ada.write("edited.py", "import jupyterlab, sys; print(input(), sys.argv[1:]); sys.exit(7)")
    said = ada.shell(f"rm obsolete; echo typed | mlops exec {id_} -- python edited.py '$HOME; a'; echo $?")
    assert said.splitlines() == ["typed ['$HOME; a']", "7"]
    ada("exec", id_, "--", "test ! -e obsolete && echo 'print(1)' >edited.py")
    ada.write("edited.py", "print(2)")
    assert "edited.py" in ada("exec", id_, "--", "python", "edited.py", rc=1).stderr
    assert ada("exec", id_, "--overwrite", "--", "python", "edited.py").stdout == "2\n"
    ada("exec", id_, "--", "echo there >made")
    ada.until_state(id_, "finished")
    assert "has ended" in ada("exec", id_, "--", "true", rc=1).stderr
    ada.write("edited.py", "print(3)")
    ada("pull", id_)
    assert [(ada.folder / name).read_text() for name in ("edited.py", "made")] == ["print(3)", "there\n"]


def test_a_run_says_that_shared_is_missing(lab, ada):
    lab.on(NODE, "systemctl stop mlops-infra-shared")
    try:
        id_ = ada.json("run", "--detach", "--cpus=0.1", "ls", "/shared")["id"]
        wait_for(lambda: "/shared is not available on" in ada.listed(id_)["reason"], 60, 2)
    finally:
        lab.on(NODE, "systemctl start mlops-infra-shared")
    ada.until_state(id_, "finished")
