"""`mlops serve` and `rollback`, behind both ingress controllers."""

import json
import shutil

import pytest
from ml_site import EXAMPLES, ml_platform, series
from platform_lab import wait_for
from workbench_site import Member

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

SHOP = """
    import os, time
    from fastapi import FastAPI, Response
    from fastapi.responses import StreamingResponse

    app, version = FastAPI(), os.environ["VERSION"]
    assert version != "broken", "this version cannot start"

    @app.api_route("/", methods=["GET", "POST"])
    def answer():
        return Response(version, 500 if version == "bad" else 200)

    @app.get("/endless")
    def endless():
        return StreamingResponse(time.sleep(pause) or "word" for pause in (0, 20))
"""
WINE = [14.2, 1.7, 2.4, 15.6, 127, 2.8, 3.1, 0.3, 2.3, 5.6, 1, 3.9, 1065]


@pytest.fixture(scope="module", params=["traefik", "nginx"])
def lab(request, tmp_path_factory, can_have_a_lab):
    changes = {"ingress": {"controller": request.param}, "workbench": {"enabled": True}}
    with ml_platform(tmp_path_factory.mktemp("serve"), **changes) as made:
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    member = Member.logged_in(lab, "ada")
    member.write("shop.py", SHOP)
    member.write("requirements.txt", "fastapi\nuvicorn\n")
    member.mirror()
    assert member.shell(release(member, "one")["curl"]) == "one"
    yield member
    member("stop", "shop", "--yes")
    assert not lab.kubectl("-n apps get deployments,services,ingresses,hpa,pdb,secrets -l mlops/endpoint=shop -o name")


def release(member, version, *options, rc=0):
    words = ("--name", "shop", "--port", "8000", "-e", f"VERSION={version}", *options)
    return member.json("serve", *words, "--", "uvicorn", "shop:app", rc=rc)


def test_an_endpoint_needs_its_key_streams_and_is_watched(lab, ada):
    assert ada.call("shop", key="wrong")[0] == ada.call("shop", key="")[0] == 401
    assert ada.call("shop", "/endless --max-time 5") == (200, "word")
    assert len(set(ada.nodes_of("mlops/endpoint=shop"))) == 2
    assert "Uvicorn running" in ada("logs", "shop").stdout
    wait_for(
        lambda: series(lab, 'mlops_endpoint_requests_total{namespace="apps", endpoint="shop", code="401"} > 0'), 120, 3
    )
    wait_for(lambda: "ValidMetricFound" in lab.kubectl("-n apps get hpa serve-shop -o json"), 120, 3)


def test_bad_versions_are_turned_down_without_the_laptop(ada):
    with ada.traffic("shop") as answers:
        assert "has ended with 1" in release(ada, "broken", rc=1)["reason"]
        id_ = release(ada, "bad", "--detach")["id"]
        wait_for(lambda: ada.listed(id_)["state"] == "failed", 300, 5)
    assert answers.keys() == {"200 one", "500 bad"}
    assert "requests have failed" in ada.listed(id_)["reason"]


def test_a_good_version_takes_over_and_is_rolled_back_with_no_failed_request(ada):
    with ada.traffic("shop") as answers:
        release(ada, "two")
        assert ada.call("shop") == (200, "two")
        ada("rollback", "shop")
    assert answers.keys() == {"200 one", "200 two"}
    assert ada.call("shop") == (200, "one")


def test_without_traffic_a_version_takes_over_after_its_trial(ada):
    release(ada, "open", "--canary", "3s", "--public")
    assert ada.call("shop", key="") == (200, "open")


def test_a_name_of_the_platform_is_refused(ada):
    assert "has mlflow." in ada("serve", "--name", "mlflow", "--port", "1", "--", "true", rc=1).stderr


def test_a_model_outlives_its_author_and_the_package_index(lab, ada):
    bob = Member.logged_in(lab, "bob")
    for name in ("train.py", "requirements.txt"):
        shutil.copy(EXAMPLES / "train-and-serve" / name, bob.folder)
    bob.mirror()
    bob("run", "python", "train.py")
    assert "predictions" in bob.shell(bob.json("serve", "models:/wine@champion")["curl"])
    assert "has the accuracy" in ada("run", "--again", "models:/wine@champion").stdout
    lab.json("access", "revoke", "bob", "--yes")
    first, *_ = used = ada.nodes_of("mlops/endpoint=wine")
    (other,) = {"worker-1", "worker-2", "worker-3"} - set(used)
    rule = "PREROUTING -t raw -d 10.119.42.1 -p tcp --dport 8080 -j DROP"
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
    mistakes = [{"shape": [1, 2], "data": [1, 2]}, {"data": [1]}, {"datatype": "WORDS"}, {"data": [None] * 13}]
    mistakes.append({"datatype": "BYTES", "shape": [1, 1], "data": ["red"]})
    for body in ("text", {"a": 1}, {"inputs": []}, *({"inputs": [tensor | one]} for one in mistakes)):
        assert ada.call("wine", "/v2/models/wine/infer", body)[0] == 400, body
    ada("stop", "wine", "--yes")


def test_a_model_with_columns_refuses_values_of_another_type(lab):
    eve = Member.logged_in(lab, "eve")
    eve.write("requirements.txt", "mlflow-skinny==3.18.0\npandas\nscipy\n")
    eve.write(
        "train.py",
        """
        import mlflow, pandas
        mlflow.pyfunc.log_model(
            name="m", registered_model_name="Chat", pip_requirements="requirements.txt",
            python_model=lambda model_input: (model_input.age * model_input.pays).tolist(),
            input_example=pandas.DataFrame([{"age": 3, "pays": True, "plan": "a"}]),
        )
    """,
    )
    eve.mirror()
    eve("run", "python", "train.py")
    assert "MLflow has no models:/none/1" in eve("serve", "models:/none/1", rc=1).stderr
    eve("serve", "models:/Chat/latest", "--replicas", "1")
    for change, status in (({}, 200), ({"pays": "false"}, 400), ({"age": 3.7}, 400)):
        row = {"age": 4, "pays": False, "plan": "b"} | change
        assert eve.call("chat", "/invocations", {"dataframe_records": [row]})[0] == status
        kinds = {"age": "INT64", "pays": "BOOL", "plan": "BYTES"}
        tensors = [{"name": name, "datatype": kinds[name], "shape": [1], "data": [row[name]]} for name in row]
        assert eve.call("chat", "/v2/models/chat/infer", {"inputs": tensors})[0] == status
    eve("stop", "chat", "--yes")
