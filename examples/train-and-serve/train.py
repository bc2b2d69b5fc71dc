"""Trains a classifier on UCI's Wine data set (Aeberhard and Forina, CC BY 4.0): `train.py [box-cox]`."""

import sys

import mlflow
from sklearn.datasets import load_wine
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import train_test_split
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import PowerTransformer, StandardScaler

kind = sys.argv[1] if sys.argv[1:] else "linear"
# Box-Cox is as accurate, but fails on a measurement of zero, which the data set lacks.
scaler = PowerTransformer("box-cox") if kind == "box-cox" else StandardScaler()
train, test, train_classes, test_classes = train_test_split(*load_wine(return_X_y=True), random_state=1)

mlflow.set_experiment("wine")
with mlflow.start_run(run_name=kind):
    model = make_pipeline(scaler, LogisticRegression()).fit(train, train_classes)
    mlflow.log_metric("accuracy", accuracy := model.score(test, test_classes))
    version = mlflow.sklearn.log_model(
        model, name="model", registered_model_name="wine", input_example=test[:1], pip_requirements="requirements.txt"
    ).registered_model_version
mlflow.MlflowClient().set_registered_model_alias("wine", "champion", version)
print(f"version {version} has the accuracy {accuracy:.3f}")
