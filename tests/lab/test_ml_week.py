"""A team's week without its administrator: the page for agents, webhooks, and standard input."""

import json
import os
import pty
import re
import select

import pytest
from guide_commands import GUIDES
from ml_site import BRIDGE
from platform_lab import wait_for
from webhook import PORT, Webhook
from workbench_site import ONE_REPLICA, Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.independent,
    pytest.mark.covers(
        "client/runs/input_sender.py",
        "client/runs/inputs.py",
        "client/runs/logged_model.py",
        "client/runs/reports.py",
        "client/team",
        "docs/how-to/agents.md",
        "pod/interactive",
        "pod/node_cache/stored_inputs.py",
        "pod/notifier.py",
        "pod/notifying",
    ),
]

TRAIN = """
    import argparse, os
    import mlflow
    from sklearn.datasets import load_wine
    from sklearn.linear_model import RidgeClassifier

    parser = argparse.ArgumentParser()
    parser.add_argument("--depth", type=int, default=3)
    depth = parser.parse_args().depth
    rows, labels = load_wine(return_X_y=True)
    model = RidgeClassifier(alpha=depth).fit(rows, labels)
    mlflow.log_metric("accuracy", model.score(rows, labels))
    mlflow.sklearn.log_model(model, name="model", registered_model_name="wine", input_example=rows[:2])
    open("outputs/token-length", "w").write(str(len(os.environ.get("DB_TOKEN", ""))))
"""
SCORE = """
    import os
    import mlflow, numpy
    print("scored", len(mlflow.pyfunc.load_model(os.environ["MLOPS_MODEL"]).predict(numpy.ones((5, 13)))))
"""
URL = f"http://{BRIDGE}:{PORT}/chat"


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def logged_in(lab):
    return Member.logged_in(lab, "ada", "operator", "--team", "vision")


@pytest.fixture
def told(ada, tmp_path_factory):
    """Returns the texts that the team's webhook has got so far."""
    receiver = Webhook.start(tmp_path_factory.mktemp("webhook") / "got", ada.lab.environment, BRIDGE)

    def texts():
        lines = [line.partition(" ") for line in receiver.kept.read_text().splitlines()]
        return "\n".join(json.loads(body)["text"] for path, _, body in lines if path == "/chat")

    yield texts
    receiver.stop()
    ada("webhook", "remove", "slack", rc=None)
    for name in ("nightly", "shop", "wine"):
        ada("stop", name, "--yes", rc=None)
    ada("secret", "remove", "DB_TOKEN", rc=None)


def test_the_commands_of_the_page_for_agents(ada, told):
    ada.write("train.py", TRAIN)
    ada.write("score.py", SCORE)
    ada.write("requirements.txt", "mlflow-skinny\npandas\nscikit-learn\nskops\n")
    ada.mirror()
    script = "".join(re.findall(r"```sh\n(.*?)```", (GUIDES / "agents.md").read_text(), re.DOTALL))
    done = ada.run("env", "DB_TOKEN=s3cr3t", f"SLACK_URL={URL}", "bash", "-exc", script, timeout=1500)
    for shown in ("metrics: accuracy=", r"parameter depth \* +2 +4", "(?m)^token-length", "scored 5", r"wine +1/1"):
        assert re.search(shown, done.stdout), done.stdout
    assert "s3cr3t" not in done.stdout + done.stderr and "this is a test" in told()
    ada.shell("printf 0123456789 | mlops secret set DB_TOKEN")
    ada("schedule", "nightly", "--now")
    assert ada("run", "--data=run:nightly:/in", "cat", "/in/token-length").stdout.endswith("10")


def test_a_webhook_hears_of_a_lost_run_a_rejection_and_an_outage(ada, told):
    ada.shell(f"echo {URL} | mlops webhook set slack")
    server = ("--port=8000", "--canary=1s", "--", "python", "-m", "http.server")
    ada("serve", *ONE_REPLICA, *server)
    ada("serve", *ONE_REPLICA, *server, "--no-such-option", rc=1)
    wait_for(lambda: "of the endpoint shop was rejected" in told(), 30, 1)
    ada("run", "--every=0 3 1 1 *", "--name=nightly", "--deadline=1m", "--cpus=0.05", "sleep", "900")
    ada.until_state(ada.json("schedule", "nightly", "--now", "--detach")["id"], "running")
    # As after the loss of the only node with room: no pod reports its end, and none can follow.
    ada.lab.kubectl("cordon master-1")
    try:
        ada.lab.kubectl("-n vision delete pods -l !mlops/watches --force")
        wait_for(lambda: "the endpoint shop is down" in told(), 180, 2)
    finally:
        ada.lab.kubectl("uncordon master-1")
    wait_for(lambda: "shop answers again" in told() and "nightly has failed with exit code 124" in told(), 240, 2)
    assert told().count("\nvision: ") == 4


def test_piped_input_arrives_whole(ada):
    done = ada.shell(
        "head -c 50000000 /dev/urandom >/tmp/$$; sha256sum </tmp/$$; mlops run -i sha256sum </tmp/$$; rm /tmp/$$"
    )
    here, there = re.findall(r"[0-9a-f]{64}", done)
    assert here == there
    assert "add -i" in ada.run("bash", "-c", "echo a | mlops run -- wc -l").stderr


def test_pdb_works_in_a_terminal(ada):
    ada.write("bug.py", "import time\nanswer = 6\nbreakpoint()\nprint('sleeping')\nwhile True: time.sleep(0.1)\n")
    ours, theirs = pty.openpty()

    def type_after(text, keys):
        seen = b""
        while text not in seen:
            assert select.select([ours], [], [], 120)[0], seen
            seen += os.read(ours, 4096)
        os.write(ours, keys)

    with ada.start("mlops", "run", "-i", "python", "bug.py", stdin=theirs, stdout=theirs, stderr=theirs) as process:
        type_after(b"(Pdb) ", b"p answer * 7\r")
        type_after(b"42", b"c\r")
        type_after(b"sleeping", b"\x03")
        type_after(b"(Pdb) ", b"import os; os._exit(9)\r")
        assert process.wait(60) == 9
