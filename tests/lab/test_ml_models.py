"""Models of MLflow's registry as endpoints: their protocols, and their replicas on a node without their packages."""

import json
import shutil

import pytest
from ml_site import BRIDGE, EXAMPLES
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers("client/serving/served_model.py", "pod/inference", "pod/model_server.py"),
    pytest.mark.independent,
]

WINE = [14.2, 1.7, 2.4, 15.6, 127, 2.8, 3.1, 0.3, 2.3, 5.6, 1, 3.9, 1065]


@pytest.fixture(scope="module")
def lab(three_workers):
    return three_workers


def test_a_model_outlives_its_author_and_the_package_index(lab, ada):
    bob = Member.logged_in(lab, "bob")
    for name in ("train.py", "requirements.txt"):
        shutil.copy(EXAMPLES / "train-and-serve" / name, bob.folder)
    bob.mirror()
    bob("run", "python", "train.py")
    assert "predictions" in bob.shell(bob.json("serve", "models:/wine@champion", "--batch=32")["curl"])
    assert "has the accuracy" in ada("run", "--again", "models:/wine@champion").stdout
    lab.json("access", "revoke", "bob", "--yes")
    first, *_ = used = ada.nodes_of("mlops/endpoint=wine")
    (other,) = {"worker-1", "worker-2", "worker-3"} - set(used)
    rule = f"PREROUTING -t raw -d {BRIDGE} -p tcp --dport 8080 -j DROP"
    lab.on(other, f"iptables -I {rule}")
    try:
        lab.kubectl(f"drain {first} --pod-selector mlops/endpoint=wine --delete-emptydir-data")
        lab.kubectl("-n apps rollout status deployment/serve-wine --timeout=200s")
    finally:
        lab.on(other, f"iptables -D {rule}")
        lab.kubectl(f"uncordon {first}")
    assert other in ada.nodes_of("mlops/endpoint=wine")
    tensor = {"name": "wine", "datatype": "FP64", "shape": [1, 13], "data": WINE}
    assert json.loads(ada.call("wine", "/v2/models/wine/infer", {"inputs": [tensor]})[1])["outputs"][0]["data"] == [0]
    assert ada.call("wine", "/invocations", {"inputs": [WINE[:3]]})[0] == 400
    assert ada.call("wine", "/v2/models/wine/infer", {"inputs": [tensor | {"data": [None] * 13}]})[0] == 500
    mistakes = [{"shape": [1, 2], "data": [1, 2]}, {"data": [1]}, {"datatype": "WORDS"}]
    mistakes.append({"datatype": "BYTES", "shape": [1, 1], "data": ["red"]})
    for body in ("text", {"a": 1}, {"inputs": []}, *({"inputs": [tensor | one]} for one in mistakes)):
        assert ada.call("wine", "/v2/models/wine/infer", body)[0] == 400, body
    ada("stop", "wine", "--yes")


def test_a_model_with_columns_suggests_batches(ada):
    ada.write("requirements.txt", "mlflow-skinny==3.18.0\npandas\nscipy\n")
    ada.write(
        "train.py",
        """
        import time, mlflow, pandas
        mlflow.pyfunc.log_model(
            name="m", registered_model_name="Chat", pip_requirements="requirements.txt",
            python_model=lambda model_input: time.sleep(0.05) or (model_input.age * model_input.pays).tolist(),
            input_example=pandas.DataFrame([{"age": 3, "pays": True, "plan": "a"}]),
        )
    """,
    )
    ada.mirror()
    ada("run", "python", "train.py")
    assert "MLflow has no models:/none/1" in ada("serve", "models:/none/1", rc=1).stderr
    assert "with --batch 32" in ada("serve", "models:/Chat/latest", "--replicas=1").stdout
    for change, status in (({}, 200), ({"pays": "false"}, 400), ({"age": 3.7}, 400)):
        row = {"age": 4, "pays": False, "plan": "b"} | change
        kinds = {"age": "INT64", "pays": "BOOL", "plan": "BYTES"}
        tensors = [{"name": name, "datatype": kinds[name], "shape": [1], "data": [row[name]]} for name in row]
        assert ada.call("chat", "/v2/models/chat/infer", {"inputs": tensors})[0] == status
    ada("stop", "chat", "--yes")
