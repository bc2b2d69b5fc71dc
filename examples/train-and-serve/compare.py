"""Moves the alias `champion` to the newest version of the model, unless that is worse on the test data."""

import sys

import mlflow
from train import NAME, split

ALIAS = "champion"


def accuracy(version):
    features, classes = split()[1]
    return (mlflow.pyfunc.load_model(f"models:/{NAME}/{version}").predict(features) == classes).mean()


def main():
    client = mlflow.MlflowClient()
    newest = max(int(one.version) for one in client.search_model_versions(f"name = '{NAME}'"))
    champion, new = client.get_registered_model(NAME).aliases.get(ALIAS), accuracy(newest)
    if champion and new < (old := accuracy(champion)):
        sys.exit(f"version {newest} is worse than version {champion}, which stays: {new:.3f} < {old:.3f}")
    client.set_registered_model_alias(NAME, ALIAS, newest)
    print(f"version {newest} is the {ALIAS}")


if __name__ == "__main__":
    main()
