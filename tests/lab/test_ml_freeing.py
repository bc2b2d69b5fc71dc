"""Freeing room never takes what another run or a schedule needs."""

import json

import pytest
from platform_lab import wait_for

from mlops_infra.addons.ml.collect_timer import SCRIPT

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/collect_timer.py",
        "addons/ml/needs.py",
        "addons/ml/programs/server",
        "addons/workbench/store_checks.py",
        "client/cli/remove_commands.py",
        "client/runs/remove.py",
        "pod/common/removal.py",
        "pod/contract/store_needs.py",
        "pod/jobs/last_files.py",
        "pod/jobs/retention.py",
    ),
    pytest.mark.independent,
]
SIZE = 2**21
TRAIN = f"[ -f outputs/a ] || for name in a b; do head -c {SIZE} /dev/urandom >outputs/$name; done"


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def mlflow(member, method, path, body=None):
    login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
    data = f"-H 'Content-Type: application/json' -d '{json.dumps(body)}'" if body else ""
    member.shell(f'curl -fsS -o ../answer -X {method} {login} {data} "$MLFLOW_TRACKING_URI/api/2.0/{path}"')
    return (member.folder.parent / "answer").read_bytes()


def test_a_resumed_run_outlasts_the_one_whose_packs_it_shares(lab, ada):
    ada.write("train.sh", TRAIN)
    first = ada.json("run", "--", "sh", "train.sh")
    second = ada.json("run", "--resume", first["id"])
    model = {"name": first["id"]}
    mlflow(ada, "POST", "mlflow/registered-models/create", model)
    mlflow(
        ada,
        "POST",
        "mlflow/model-versions/create",
        model | {"source": f"runs:/{first['run']}/outputs", "run_id": first["run"]},
    )
    assert f"models:/{first['id']}/1 needs" in ada("rm", first["id"], "--yes", rc=1).stderr
    mlflow(ada, "DELETE", "mlflow/registered-models/delete", model)
    removed = ada.json("rm", first["id"], "outputs/b", "--yes")
    assert (removed["freed_bytes"], removed["shared_bytes"]) == (0, SIZE)
    mlflow(ada, "POST", "mlflow/runs/delete", {"run_id": first["run"]})
    assert lab.json("ml", "collect", "--yes")["deleted"]["runs"]["count"]
    assert len(ada.json("pull", second["id"])["files"]) == 2
    assert len(mlflow(ada, "GET", f"mlflow-artifacts/artifacts/{second['artifacts']}/outputs/b")) == SIZE
    assert ada.json("rm", second["id"], "--yes")["freed_bytes"] > 2 * SIZE
    assert "ada removed its files" in ada("pull", second["id"], rc=1).stderr

    # The timer passes over a run whose recipe is only minutes old.
    mlflow(ada, "DELETE", f"mlflow-artifacts/artifacts/{second['artifacts']}/mlops.json")
    damaged = f"mlflow-artifacts/artifacts/{second['artifacts']}/snapshots"
    for name in ("0-1.json.gz", f"packs-0/{'0' * 64}"):
        mlflow(ada, "PUT", f"{damaged}/{name}", "damaged")
    collect = ("--lab", "hosts", "exec", "--limit", "master-1", "--", SCRIPT)
    lab(*collect, rc=1)
    assert f"mlops rm {second['run']}" in str(lab.json("doctor", "--only", "workbench.collection", rc=2)["findings"])
    ada("rm", second["run"], "--yes")
    assert "Freed" in lab(*collect)


def test_a_schedule_keeps_its_last_run_and_what_it_needs(lab, ada):
    ada.write("train.sh", TRAIN)
    set_up = ada.json("run", "-d", "--every=@monthly", "--name=kept", "--keep-last=1", "--", "sh", "train.sh")
    try:
        ada("logs", "-f", set_up["id"])
        runs = []
        for _ in range(2):
            runs.append(ada.json("schedule", "kept", "--now"))
            wait_for(lambda: not ada.json("schedule", "kept")["present"], 120, 2)
        assert "the schedule kept" in ada("pull", runs[0]["id"], rc=1).stderr
        assert len(ada.json("pull", runs[1]["id"])["files"]) == 2
        assert "schedule kept needs" in ada("rm", set_up["id"], "--yes", rc=1).stderr
        mlflow(ada, "POST", "mlflow/experiments/delete", {"experiment_id": set_up["experiment_id"]})
        assert lab.json("ml", "collect", "--yes")["restored"] == [set_up["run"]]
        recipe = f"mlflow-artifacts/artifacts/{set_up['artifacts']}/mlops.json"
        assert mlflow(ada, "GET", recipe)
        mlflow(ada, "DELETE", recipe)
        assert "apps/kept lacks files" in str(lab.json("doctor", "--only", "workbench.needs", rc=2)["findings"])
    finally:
        ada("stop", "kept", "--yes")
