"""Prints the predictions of models on scikit-learn's data sets: served ones, their retrainings, and broken ones."""

import json
import sys

import numpy as np
from sklearn import datasets
from sklearn.base import clone, is_classifier
from sklearn.ensemble import RandomForestClassifier, RandomForestRegressor
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.neighbors import KNeighborsClassifier, KNeighborsRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
from sklearn.tree import DecisionTreeClassifier

CLASSIFIERS = {
    "linear": make_pipeline(StandardScaler(), LogisticRegression(max_iter=300)),
    "forest": RandomForestClassifier(30),
    "neighbours": make_pipeline(StandardScaler(), KNeighborsClassifier()),
    "tree": DecisionTreeClassifier(),
}
REGRESSORS = {
    "linear": make_pipeline(StandardScaler(), Ridge()),
    "forest": RandomForestRegressor(30),
    "neighbours": make_pipeline(StandardScaler(), KNeighborsRegressor(10)),
}
DATA = {
    "iris": (datasets.load_iris(return_X_y=True), CLASSIFIERS),
    "wine": (datasets.load_wine(return_X_y=True), CLASSIFIERS),
    "cancer": (datasets.load_breast_cancer(return_X_y=True), CLASSIFIERS),
    "digits": (datasets.load_digits(return_X_y=True), CLASSIFIERS),
    "diabetes": (datasets.load_diabetes(return_X_y=True, scaled=False), REGRESSORS),
    "friedman": (datasets.make_friedman1(600, noise=1, random_state=0), REGRESSORS),
}


def trials(rows, labels, kind, seed):
    """Each training has its own seed, and its own four fifths of the data."""
    random = np.random.default_rng(seed)
    np.random.seed(seed)
    asked, known = np.split(random.permutation(len(rows)), [min(len(rows) // 3, 200)])

    def trained(rows, labels):
        part = random.permutation(known)[: len(known) * 4 // 5]
        return clone(kind).fit(rows[part], labels[part])

    models = {
        "served": trained(rows, labels),
        "retrained": trained(rows, labels),
        "swapped": trained(rows[:, ::-1], labels),
        "inverted": trained(rows, labels.max() + labels.min() - labels),
    }
    for method in ("predict", "predict_proba") if is_classifier(kind) else ("predict",):
        answers = {name: getattr(model, method)(rows[asked]).tolist() for name, model in models.items()}
        output = "classes" if method == "predict" else "probabilities"
        yield {"output": output if is_classifier(kind) else "numbers", **answers}


results = [
    {"name": f"{data} {name}", **trial}
    for data, ((rows, labels), kinds) in DATA.items()
    for name, kind in kinds.items()
    for seed in range(5)
    for trial in trials(rows, labels, kind, seed)
]
json.dump(results, sys.stdout)
