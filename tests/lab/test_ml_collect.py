"""`ml collect` spares what registered models, endpoints and schedules name, and deletes only what it has shown."""

import json
import os
import pty
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from ml_site import install
from platform_lab import MAIN
from workbench_site import Member

from mlops_infra.pod.common.removal import REMOVE_ROUTE

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/collect*.py",
        "addons/ml/programs/server",
        "pod/contract/model_sources.py",
        "pod/common/removal.py",
        "pod/contract/store_needs.py",
    ),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def logged_in(lab):
    return Member.logged_in(lab, "ada", "operator", "--team", "vision")


@pytest.fixture(scope="module")
def does(tmp_path_factory):
    """Calls a function of ml_models_client.py as a member."""
    packages = install(tmp_path_factory.mktemp("client"), "mlflow-skinny==3.18.0")
    program = [*packages, sys.executable, str(Path(__file__).with_name("ml_models_client.py"))]
    return lambda member, *words: json.loads(member.shell(shlex.join([*program, *words])))


@pytest.mark.parametrize("how", ["records", "experiment"])
def test_a_registered_model_keeps_its_files_in_every_form(lab, ada, does, how):
    member = ada if how == "records" else Member.logged_in(lab, "bob")
    models = does(member, "registered_from_deleted", how)
    unused = does(member, "deleted")
    assert all(does(member, "loads", *unused))
    done = lab.json("ml", "collect", "--yes")
    assert len(done["restored"]) >= len(models) and done["deleted"]["models"]["count"]
    assert dict(zip(models, does(member, "loads", *models.values()), strict=True)) == dict.fromkeys(models, True)
    assert not any(does(member, "loads", *unused))
    does(member, "unregister", *(address.split("/")[1] for address in models.values()))


def test_what_is_deleted_after_the_plan_stays(lab, ada, does):
    shown = does(ada, "deleted")
    keyboard, terminal = pty.openpty()
    command = [sys.executable, "-c", MAIN, "--lab", "ml", "collect"]
    with subprocess.Popen(command, env=lab.environment, stdin=terminal, stdout=terminal, stderr=terminal) as collect:
        os.close(terminal)
        screen = b""
        while b"Delete it?" not in screen:
            screen += os.read(keyboard, 4096)
        later = does(ada, "deleted")
        os.write(keyboard, b"y\n")
    os.close(keyboard)
    assert collect.returncode == 0
    assert does(ada, "loads", *shown, *later) == [False, False, True, True]


def test_an_endpoint_and_a_schedule_keep_what_they_name(lab, does):
    bob = Member.logged_in(lab, "bob", "operator", "--team", "vision")
    bob.write("index.html", "served")
    of_run, of_model = does(bob, "unregistered")
    server = ("--port=8000", "--", "python", "-m", "http.server")
    try:
        bob("serve", "--name=shop", "--cpus=0.05", "--replicas=1", f"--env=MODEL={of_model}", *server)
        bob("run", "--every=@monthly", "--name=score", "--cpus=0.05", "--experiment=scores", "--", "echo", of_run)
        does(bob, "delete_experiment", "mlops-endpoints")
        lab.json("ml", "collect", "--yes")
        assert does(bob, "loads", of_run, of_model) == [True, True]
        lab.kubectl("-n vision delete pods -l app.kubernetes.io/name=serve-shop")
        lab.kubectl("-n vision wait pods -l app.kubernetes.io/name=serve-shop --for=condition=Ready --timeout=120s")
    finally:
        for name in ("shop", "score"):
            bob("stop", name, "--yes", rc=None)
        does(bob, "restore_experiment", "mlops-endpoints")


def test_rm_spares_the_outputs_that_the_copy_of_a_deleted_model_needs(ada, does):
    ada.write("train.sh", "echo weights >outputs/weights")
    run = ada.json("run", "--cpus=0.05", "--", "sh", "train.sh")
    model = does(ada, "copy_of_outputs", run["run"])
    assert f"models:/{model}/1 needs" in ada("rm", run["id"], "--yes", rc=1).stderr
    # As the `mlops` of an earlier release asks, which does not see this model.
    asked = json.dumps({"folders": [run["artifacts"]], "paths": [], "in_use": [], "version": ""})
    login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
    answer = ada.shell(f"curl -fsS {login} --json '{asked}' $MLFLOW_TRACKING_URI{REMOVE_ROUTE}")
    assert f"models:/{model}/1 needs" in json.loads(answer)["problem"]
    does(ada, "unregister", model)
    assert ada.json("rm", run["id"], "--yes")["files"] == 1
