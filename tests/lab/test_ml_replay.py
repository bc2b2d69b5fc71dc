"""Releases of a model while nobody calls."""

import shutil

import pytest
from ml_site import EXAMPLES
from workbench_site import ONE_REPLICA

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.covers("client/serving/check*.py", "client/serving/gateway.py", "pod/gateway_helper.py", "pod/serving"),
]

TRAIN = """
    import mlflow
    from sklearn.datasets import load_wine
    from sklearn.linear_model import LogisticRegression
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import PowerTransformer, StandardScaler
    rows, classes = load_wine(return_X_y=True)
    good, swapped = (StandardScaler(), rows), (StandardScaler(), rows[:, ::-1])
    # Box-Cox fails on a zero, which the example lacks.
    for scaler, seen in (good, swapped, (PowerTransformer("box-cox"), rows)):
        mlflow.sklearn.log_model(
            make_pipeline(scaler, LogisticRegression()).fit(seen, classes), name="m", registered_model_name="quiet",
            input_example=rows[::9], pip_requirements="requirements.txt", serialization_format="cloudpickle",
        )
"""
CHAIN = """
    for version in 2 3 2; do
        mlops serve models:/quiet/$version --name shop --keep 2>&1 && exit 1
    done
    true
"""
WITH_A_ZERO = {"inputs": [[12.4, 0.9, 1.4, 10.6, 88, 2, 0.6, 0, 0.4, 2, 1, 1.8, 520]]}


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_callers_only_ever_get_the_good_model(lab, logged_in):
    ada = logged_in
    shutil.copy(EXAMPLES / "train-and-serve/requirements.txt", ada.folder)
    ada.write("train.py", TRAIN)
    ada.mirror()
    ada("run", "--cpus=0.05", "python", "train.py")
    good = ada.json("serve", "models:/quiet/1", *ONE_REPLICA, "--canary=1s")["version"]
    try:
        by_day = ada.call("shop", "/invocations", WITH_A_ZERO)
        said = " ".join(ada.shell(CHAIN, timeout=600).split())
        assert "answers differ" in said and "fails on 1 of 2" in said and "again, which was rejected" in said, said
        assert "% of the requests" not in said and "12.4" not in said, said
        assert [endpoint["version"] for endpoint in ada.json("ps")["endpoints"] if endpoint["name"] == "shop"] == [good]
        assert ada.call("shop", "/invocations", WITH_A_ZERO) == by_day == (200, '{"predictions": [1]}')
    finally:
        ada("stop", "shop", "--yes")
