"""What the login of a node keeper opens in MLflow, and that the results of a run are saved with it."""

import base64
import json
import shlex

import pytest

from mlops_infra.pod.common.tracking import PROOF_TAG, tags_of

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/programs/server/node_keepers.py",
        "addons/ml/programs/server/proofs.py",
        "addons/ml/programs/server/saving_requests.py",
        "addons/ml/programs/keeper/users_pods.py",
        "client/project/assignments.py",
        "client/runs/credentials.py",
        "pod/jobs/variables.py",
        "pod/node_keeper.py",
    ),
    pytest.mark.independent,
]

STATUSES = """
import json, sys, requests
login, asked = map(json.loads, sys.argv[1:])
auth = login["MLFLOW_TRACKING_USERNAME"], login["MLFLOW_TRACKING_PASSWORD"]
def status(method, path, proof):
    url = f"http://localhost:5000/api/2.0/{path}"
    return requests.request(method, url, auth=auth, headers={"Mlops-Proof": proof}).status_code
print([status(*request) for request in asked])
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def statuses_for_keeper(lab, requests):
    login = base64.b64decode(lab.kubectl("-n mlops-ml get secret node-keeper -o jsonpath={.data.apps}")).decode()
    command = shlex.join(["python", "-c", STATUSES, login, json.dumps(requests)])
    return json.loads(lab.kubectl(f"-n mlops-ml exec deployment/mlflow -- {command}"))


def test_it_saves_a_run_and_reads_neither_its_variables_nor_its_recipe(lab, ada):
    # A pod leaves so many last bytes to the keeper.
    script = "printenv HF_TOKEN A >outputs/seen; head -c 70000000 /dev/urandom >outputs/large"
    first = ada.json("run", "-e", "HF_TOKEN=marked-token", "--", "A=marked-a", "sh", "-c", script)
    again = ada.json("run", "--again", first["id"])
    assert "marked-" not in lab.kubectl("-n apps get pods,jobs,configmaps -o json")
    record = ada.tracked(again["run"])
    assert "marked-" not in json.dumps(record)
    ada("pull", again["id"], "--to", "pulled")
    assert (ada.folder / "pulled/seen").read_text() == "marked-token\nmarked-a\n"

    artifacts = record["info"]["artifact_uri"].removeprefix("mlflow-artifacts:/")
    proof = tags_of(record)[PROOF_TAG]
    of_another_run = tags_of(ada.tracked(first["run"]))[PROOF_TAG]
    log = f"mlflow-artifacts/artifacts/{artifacts}/logs/pod/000000.log"
    expected = {
        ("PUT", log, ""): 428,
        ("PUT", log, of_another_run): 428,
        ("PUT", log, proof): 200,
        ("GET", f"mlflow-artifacts/artifacts?path={artifacts}/snapshots", ""): 428,
        ("GET", f"mlflow-artifacts/artifacts?path={artifacts}/snapshots", proof): 200,
        ("GET", f"mlflow-artifacts/artifacts/{artifacts}/mlops.json", proof): 403,
        ("GET", "mlflow-artifacts/artifacts", proof): 403,
        ("GET", f"mlflow/runs/get?run_id={again['run']}", proof): 403,
    }
    assert statuses_for_keeper(lab, list(expected)) == list(expected.values())
    assert "json" in json.loads(lab.kubectl("-n mlops-ml get configmap needed-images -o json"))["data"]


def test_it_writes_to_no_run_of_a_program_and_no_run_of_mlops_begins_without_a_proof(lab, ada):
    def create(*keys):
        body = json.dumps({"experiment_id": "0", "tags": [{"key": key, "value": "run"} for key in keys]})
        login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
        url = "$MLFLOW_TRACKING_URI/api/2.0/mlflow/runs/create"
        return json.loads(ada.shell(f"curl -sS {login} -H 'Content-Type: application/json' -d '{body}' \"{url}\""))

    assert "current `mlops`" in create("mlops.kind")["message"]
    of_a_program = create("seed")["run"]["info"]["run_id"]
    log = f"mlflow-artifacts/artifacts/0/{of_a_program}/artifacts/logs/pod/000000.log"
    assert statuses_for_keeper(lab, [("PUT", log, "")]) == [428]
