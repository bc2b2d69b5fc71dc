"""People take turns at the GPUs, and idle GPUs come back: one node with two GPUs, and two teams that have one each."""

import time

import pytest
from failure_site import configure
from ml_platforms import delete_runs
from ml_site import BRIDGE
from platform_lab import wait_for
from webhook import Webhook
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.covers("addons/queue/programs", "kube/cards.py", "kube/giving_way.py", "kube/guarantees.py"),
    pytest.mark.independent,
]

# The stand-in GPU works while its device is open.
BUSY = 'for gpu in /dev/nvidia[0-9]; do exec 9<"$gpu"; done; sleep 1200'
IDLE = "echo kept >outputs/state; sleep 1200"


@pytest.fixture(scope="module")
def lab(team_node):
    before = team_node.config.read_text()
    configure(team_node.config, ml={"fair_between_people": True, "idle_gpus": "1m"})
    team_node("--lab", "up", "--yes", timeout=900)
    yield team_node
    team_node.config.write_text(before)
    team_node("--lab", "up", "--yes", timeout=900)


@pytest.fixture(scope="module")
def members(lab):
    teams = {"ida": "vision", "ben": "vision", "sol": "speech"}
    return [Member.logged_in(lab, name, "operator", "--team", team) for name, team in teams.items()]


@pytest.fixture
def people(lab, members):
    yield members
    delete_runs(lab)


@pytest.fixture
def webhook(lab, tmp_path):
    started = Webhook.start(tmp_path / "alerts", lab.environment, BRIDGE)
    yield started
    started.stop()


def start(member, script, *options):
    small = ("--gpus=1", "--cpus=0.05", "--memory=128M")
    return member.json("run", "--detach", *small, *options, "--", "sh", "-c", script)["id"]


def places(member):
    return [entry["id"] for entry in member.json("ps", "--all")["queue"] if entry["place"]]


def test_the_second_person_gets_the_next_gpu_and_a_guarantee_holds(lab, people):
    ida, ben, sol = people
    running = [start(ida, BUSY) for _ in range(2)]
    for id_ in running:
        ida.until_state(id_, "running")
    queued = [start(ida, BUSY, "--priority=high") for _ in range(3)]
    late = start(ben, BUSY)
    wait_for(lambda: places(ben) == [late, *queued], 60, 2)

    lab.kubectl("-n kueue-system rollout restart deployment/kueue-controller-manager")
    lab.kubectl("-n kueue-system rollout status deployment/kueue-controller-manager --timeout=180s")
    ida("stop", running[0], "--yes")
    ben.until_state(late, "running", 240)
    assert [ida.listed(id_)["state"] for id_ in queued] == ["waiting"] * 3

    sol.until_state(start(sol, BUSY), "running", 180)


def test_an_idle_run_gives_way_only_to_somebody_and_a_busy_one_does_not(people, webhook):
    ida, ben, _ = people
    busy = start(ida, BUSY)
    idle = start(ida, IDLE)
    wait_for(lambda: ida.listed(idle)["is_idle"], 300, 5)
    assert "idle" in ida("logs", idle).stdout
    wait_for(lambda: webhook.has("MlRunIdle", path="/vision", person="ida", run=idle), 240, 3)
    time.sleep(30)  # The notice has passed by now.
    assert ida.listed(idle)["state"] == "running"

    ben.until_state(start(ben, BUSY), "running", 240)
    stopped = ida.listed(idle)
    assert stopped["state"] == "stopped" and "ben was waiting" in stopped["reason"]
    ida("pull", idle)
    assert [file.read_text() for file in ida.folder.rglob("state")] == ["kept\n"]

    waiting = start(ben, BUSY)
    wait_for(lambda: webhook.has("MlRunStoppedAsIdle", path="/vision", person="ida", run=idle), 240, 3)
    assert (ida.listed(busy)["state"], ben.listed(waiting)["state"]) == ("running", "waiting")
    assert not webhook.has("MlRunFailed", path="/vision", run=idle)
    assert not webhook.has("MlRunIdle", path="/vision", run=busy)


def test_a_failed_run_and_work_outside_pods_are_named(lab, people, webhook):
    ida, _, _ = people
    lab.on("master-1", "systemd-run --unit=foreign-training sh -c 'exec sleep 600 </dev/nvidia1'")
    try:
        failed = ida.json("run", "--detach", "--cpus=0.05", "--", "false")["id"]
        wait_for(
            lambda: [card["is_busy_outside"] for card in ida.json("ps", "--all")["cards"]] == [False, True], 150, 5
        )
    finally:
        lab.on("master-1", "systemctl stop foreign-training")
    wait_for(lambda: webhook.has("MlRunFailed", path="/vision", person="ida", run=failed), 240, 3)
    assert webhook.alerts("/speech") == []
