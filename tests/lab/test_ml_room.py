"""A team's quota: a run exceeds it, its files wait and hold their node, and freeing room saves them."""

import hashlib
import re

import pytest
from platform_lab import wait_for
from run_programs import CUE_IS_GIVEN
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/programs/keeper/room_report.py",
        "addons/ml/programs/reserve.py",
        "addons/ml/programs/server/room.py",
        "addons/ml/programs/server/room_routes.py",
        "addons/ml/programs/server/sizes.py",
        "addons/ml/programs/server/uploads.py",
        "addons/ml/programs/server/usage.py",
        "phases/addon/waiting_files.py",
        "app/outage/last_files.py",
        "client/base/storage.py",
        "client/cli/usage.py",
    ),
]

MIB = 2**20
PUT = "import boto3; boto3.client('s3').put_object(Bucket='small', Key='data', Body=bytes({size}))"


@pytest.fixture(scope="module")
def lab(three_workers):
    return three_workers


@pytest.fixture(scope="module")
def logged_in(lab):
    """Her team has 64 MiB."""
    return Member.logged_in(lab, "rosa", "operator", "--team", "small")


def storage(member):
    return member.json("usage")["storage"]


def until_left(member, least, most):
    wait_for(lambda: (found := storage(member)) and least * MIB <= found["in_quota"] <= most * MIB, 90, 4)


def test_files_beyond_the_quota_wait_and_hold_their_node_until_room_is_freed(lab, ada):
    ada.write("train.py", f"import os; open('outputs/weights', 'wb').write(os.urandom({40 * MIB}))")
    first = ada.json("run", "--detach", "python", "train.py")["id"]
    ada.until_state(first, "finished")
    until_left(ada, 20, 24)
    used = storage(Member.logged_in(lab, "vera", "viewer", "--team", "small"))
    assert used["largest_runs"][0]["id"] == first and used["people"]["rosa"] >= 40 * MIB and used["in_store"] > 0
    (team,) = lab.json("ml", "status")["teams"]
    assert team["artifacts"] >= 40 * MIB and team["quota"] == 64 * MIB

    second = ada.json("run", "--detach", "python", "train.py")["id"]
    wait_for(lambda: "storage is full" in ada.listed(second)["reason"], 150, 4)
    assert second in ada("ps").stdout
    node = lab.kubectl(f"-n small get pods -l mlops/id={second} -o jsonpath={{..spec.nodeName}}")
    # Without --yes and a terminal, a guard that failed would still remove nothing.
    refused = lab.run("--lab", "workers", "remove", node).stderr
    assert f"run {second} of rosa" in refused and "--allow-result-loss" in refused
    assert second in lab.run("--lab", "doctor", "--only", "workbench.unsaved").stdout
    assert "quota is reached" in ada.shell(f'python -c "{PUT.format(size=30 * MIB)}" 2>&1', rc=1)

    ada("rm", "--yes", first, "outputs/weights")
    wait_for(lambda: not ada("pull", second, rc=None).returncode, 240, 6)
    assert [file.stat().st_size for file in ada.folder.rglob("weights")] == [40 * MIB]
    assert "--allow-result-loss" not in lab.run("--lab", "workers", "remove", node).stderr
    ada("rm", "--yes", second)
    until_left(ada, 60, 64)


def test_a_run_makes_room_for_its_last_checkpoint_by_giving_up_the_earlier_one(ada):
    save = f"head -c {40 * MIB} /dev/urandom >outputs/weights; sha256sum outputs/weights"
    id_ = ada.json("run", "--detach", f"{save}; until {CUE_IS_GIVEN}; do sleep 1; done; {save}")["id"]
    until_left(ada, 20, 24)
    ada.lab.kubectl(f"-n small exec job/run-{id_} -c program -- touch /tmp/go")
    waited = ada("logs", "--follow", id_, rc=1)
    assert f"mlops rm {id_} PATH" in " ".join(waited.stderr.split()), waited
    wait_for(lambda: not ada("rm", "--yes", id_, "weights", rc=None).returncode, 60, 4)
    wait_for(lambda: not ada.json("ps")["runs"], 240, 4)
    (file,) = ada.json("pull", id_)["files"]
    last = re.findall(r"[0-9a-f]{64}", waited.stdout)[1]
    assert hashlib.sha256((ada.folder / file).read_bytes()).hexdigest() == last
    ada("rm", "--yes", id_)
    until_left(ada, 60, 64)


def test_a_sweep_fails_if_the_files_of_its_run_do_not_fit(ada):
    sweep = ada(
        "run", "--each=size=90M", "--cpus=0.05", "--", "sh", "-c", "head -c {size} /dev/urandom >outputs/a", rc=1
    )
    assert "storage is full" in sweep.stdout + sweep.stderr, sweep
    (waiting,) = ada.json("ps")["runs"]
    ada("rm", "--yes", "--unsaved", waiting["id"])
    wait_for(lambda: not ada.json("ps")["runs"], 120, 4)
