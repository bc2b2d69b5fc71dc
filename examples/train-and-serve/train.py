"""Trains a classifier of wines, logs the run to MLflow, and registers the model: `train.py [KIND]`.

The data is the Wine data set of the UCI Machine Learning Repository (Aeberhard and Forina, CC BY 4.0), which
scikit-learn ships.
"""

import sys

import mlflow
from sklearn.datasets import load_wine
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import train_test_split
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import PowerTransformer, StandardScaler
from sklearn.tree import DecisionTreeClassifier

NAME = "wine"
KINDS = {
    "linear": make_pipeline(StandardScaler(), LogisticRegression()),
    # Too simple: the comparison stops it.
    "stump": DecisionTreeClassifier(max_depth=1),
    # Accurate, but it fails on a measurement of zero, which the data set lacks: the canary stops it.
    "box-cox": make_pipeline(PowerTransformer("box-cox"), LogisticRegression()),
}


def split():
    """Features and classes to train with, and to test with. Always the same, so that versions can be compared."""
    features, classes = load_wine(return_X_y=True)
    train, test, train_classes, test_classes = train_test_split(features, classes, stratify=classes, random_state=1)
    return (train, train_classes), (test, test_classes)


def main(kind="linear"):
    train, test = split()
    mlflow.set_experiment(NAME)
    with mlflow.start_run(run_name=kind):
        model = KINDS[kind].fit(*train)
        mlflow.log_param("kind", kind)
        mlflow.log_metric("accuracy", accuracy := model.score(*test))
        logged = mlflow.sklearn.log_model(
            model,
            name="model",
            registered_model_name=NAME,
            input_example=test[0][:2],
            pip_requirements="requirements.txt",
            skops_trusted_types=["sklearn.tree._tree.Tree"],
        )
    print(f"version {logged.registered_model_version} ({kind}) has the accuracy {accuracy:.3f}")


if __name__ == "__main__":
    main(*sys.argv[1:])
