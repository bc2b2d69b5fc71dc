"""Saves the models of test_served_estimators.py into the working folder, with their own answers in Python."""

import json
from pathlib import Path

import lightgbm
import mlflow
import numpy as np
import pandas as pd
import xgboost
from mlflow.models import ModelSignature
from mlflow.types import ColSpec, Schema
from sklearn.base import BaseEstimator
from sklearn.compose import make_column_transformer
from sklearn.ensemble import HistGradientBoostingRegressor, VotingClassifier
from sklearn.feature_extraction import DictVectorizer
from sklearn.feature_extraction.text import CountVectorizer, HashingVectorizer, TfidfVectorizer
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.model_selection import GridSearchCV
from sklearn.pipeline import make_pipeline, make_union
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder

TEXTS = ["refund my invoice", "password reset 007", "parcel lost NA"]
LABELS = ["billing", "login", "shipping"]
PLANS = pd.CategoricalDtype(["pro", "NA", "é", "007", "basic"])
SIZES = pd.CategoricalDtype(["small", "large"], ordered=True)
TYPES = {"the plan": PLANS, "zone": pd.CategoricalDtype([30, 10, 20]), "size": SIZES}
CUSTOMERS = [
    {"age": 30.5, "owns": 1, "the plan": "basic", "zone": 10, "size": "large"},
    {"age": 41.5, "owns": 0, "the plan": "007", "zone": 20, "size": "small"},
    {"age": None, "owns": 1, "the plan": "NA", "zone": 30, "size": "small"},
    {"age": 52.5, "owns": 0, "the plan": "é", "zone": 20, "size": "large"},
    {"age": 63.5, "owns": 1, "the plan": "unseen", "zone": 99, "size": "large"},
    {"age": 63.5, "owns": 1, "the plan": None, "zone": 10, "size": "small"},
]
expected = {"customers": CUSTOMERS}


class Total(BaseEstimator):
    def fit(self, rows, target=None):
        self.is_fitted_ = True
        return self

    def predict(self, rows):
        return np.array([np.sum(np.asarray(rows))])


class Echo(mlflow.pyfunc.PythonModel):
    def predict(self, context, model_input, params=None):
        return model_input


def save(name, model, flavor=mlflow.sklearn, **options):
    if flavor is not mlflow.xgboost:
        options["serialization_format"] = "cloudpickle"
    flavor.save_model(model, name, pip_requirements=[], **options)


def save_text_models():
    def plain():
        return make_pipeline(TfidfVectorizer(), LogisticRegression())

    table = pd.DataFrame({"text": TEXTS})
    model = plain().fit(TEXTS, LABELS)
    examples = {"list": TEXTS, "array": np.array(TEXTS), "objects": np.array(TEXTS, object), "table": table}
    for name, example in (examples | {"nothing": None}).items():
        save(f"text-{name}", model, input_example=example)
    # MLflow takes a Series for a signature, but not as an example.
    save("text-series", model, signature=mlflow.models.infer_signature(table.text))
    others = {
        "union": make_pipeline(make_union(CountVectorizer(), HashingVectorizer(n_features=64)), LogisticRegression()),
        "search": GridSearchCV(plain(), {"logisticregression__C": [1, 2]}, cv=2),
        "nested": make_pipeline(make_pipeline(CountVectorizer()), make_pipeline(LogisticRegression())),
        "voting": VotingClassifier([("only", plain())]),
        "cleaned": make_pipeline(FunctionTransformer(lambda texts: texts.str.lower()), plain()),
    }
    for name, other in others.items():
        save(f"text-{name}", other.fit(pd.Series(TEXTS * 4), LABELS * 4), input_example=table)
    columns = make_pipeline(make_column_transformer((TfidfVectorizer(), "text")), LogisticRegression())
    save("text-columns", columns.fit(table, LABELS), input_example=table)
    save("text-columns-unsigned", columns)
    expected["probabilities"] = model.predict_proba(TEXTS).tolist()
    records = [{"text": text} for text in TEXTS]
    save("records", make_pipeline(DictVectorizer(), LogisticRegression()).fit(records, LABELS))


def save_category_models():
    random = np.random.default_rng(0)
    table = pd.DataFrame({"age": random.uniform(18, 80, 900), "owns": random.integers(0, 2, 900)})
    for name, dtype in TYPES.items():
        table[name] = pd.Categorical(random.choice(dtype.categories, 900), dtype=dtype)
    target = table.age / 50 + sum(table[name].cat.codes * weight for weight, name in enumerate(TYPES, 1))
    asked = pd.DataFrame(CUSTOMERS)
    for name, dtype in TYPES.items():
        asked[name] = pd.Categorical.from_codes(dtype.categories.get_indexer(asked[name]), dtype=dtype)
    example = {"input_example": table[:2]}
    light = {"verbose": -1, "n_estimators": 20}
    extreme = {"enable_categorical": True, "n_estimators": 20}
    lower = FunctionTransformer(lambda rows: rows.assign(age=rows.age.abs()))
    encoder = make_pipeline(SimpleImputer(strategy="most_frequent"), OneHotEncoder(handle_unknown="ignore"))
    encoders = make_column_transformer((encoder, ["the plan", "size"]), (SimpleImputer(), ["age"]))
    models = {
        "lightgbm": (lightgbm.LGBMRegressor(**light), mlflow.lightgbm),
        "lightgbm-search": (GridSearchCV(lightgbm.LGBMRegressor(**light), {"max_depth": [6]}, cv=2), mlflow.sklearn),
        "xgboost": (xgboost.XGBRegressor(**extreme), mlflow.xgboost),
        "xgboost-pipeline": (make_pipeline(lower, xgboost.XGBRegressor(**extreme)), mlflow.sklearn),
        "histogram": (HistGradientBoostingRegressor(max_iter=20), mlflow.sklearn),
    }
    for name, (model, flavor) in models.items():
        expected[name] = model.fit(table, target).predict(asked).tolist()
        save(name, model, flavor, **example)
    plain = asked.astype({"the plan": object, "size": object}).assign(zone=10)
    plain.loc[4, "the plan"] = "unseen"
    model = make_pipeline(encoders, LinearRegression()).fit(table, target)
    expected["encoders"] = model.predict(plain).tolist()
    save("encoders", model, **example)

    booster = lightgbm.train({"verbose": -1}, lightgbm.Dataset(table, target), 20)
    expected["lightgbm-booster"] = booster.predict(asked).tolist()
    save("lightgbm-booster", booster, mlflow.lightgbm, **example)
    kinds = {"age": "double", "owns": "long", "the plan": "string", "zone": "long", "size": "string"}
    signature = ModelSignature(Schema([ColSpec(kind, name) for name, kind in kinds.items()]))
    expected["lightgbm-signed"] = expected["lightgbm-booster"]
    save("lightgbm-signed", booster, mlflow.lightgbm, signature=signature)
    # Without the ordered column the model itself says which columns have categories.
    fewer = lightgbm.train({"verbose": -1}, lightgbm.Dataset(table.drop(columns="size"), target), 20)
    expected["lightgbm-unordered"] = fewer.predict(asked.drop(columns="size")).tolist()
    save("lightgbm-unordered", fewer, mlflow.lightgbm)
    # Here only the request shows that `size` has the categories, and not `owns`.
    unclear = lightgbm.train({"verbose": -1}, lightgbm.Dataset(table[["owns", "size"]], target), 20)
    expected["lightgbm-unclear"] = unclear.predict(asked[["owns", "size"]]).tolist()
    save("lightgbm-unclear", unclear, mlflow.lightgbm)
    booster = xgboost.train({}, xgboost.DMatrix(table, target, enable_categorical=True), 20)
    expected["xgboost-booster"] = booster.predict(xgboost.DMatrix(asked, enable_categorical=True)).tolist()
    save("xgboost-booster", booster, mlflow.xgboost, **example)
    for name, flavor, model in [
        ("lightgbm-classifier", mlflow.lightgbm, lightgbm.LGBMClassifier(**light)),
        ("xgboost-classifier", mlflow.xgboost, xgboost.XGBClassifier(**extreme)),
    ]:
        expected[name] = model.fit(table, target > 6).predict_proba(asked).tolist()
        save(name, model, flavor, **example)


def save_others():
    table = pd.DataFrame({"a": [1.0, 2.0, 3.0], "b": [0.0, 5.0, 1.0]})
    save("linear", LinearRegression().fit(table, table.a + 10 * table.b))
    drops = make_pipeline(FunctionTransformer(lambda rows: rows[rows.a > 0]), LinearRegression()).fit(table, table.a)
    save("drops", drops, input_example=table)
    save("drops-example", drops, input_example=table - 1)
    save("total", Total().fit(table), input_example=table)
    colors = pd.DataFrame({"color": ["red", "blue"]})
    save("one-hot", make_pipeline(OneHotEncoder(), LinearRegression()).fit(colors, [1, 2]), input_example=colors)
    columns = [ColSpec("double", "income"), ColSpec("long", "children"), ColSpec("string", "region")]
    for name, signature in {"echo": ModelSignature(Schema(columns)), "echo-unsigned": None}.items():
        mlflow.pyfunc.save_model(name, python_model=Echo(), signature=signature, pip_requirements=[])
    save("array", LinearRegression().fit(table.to_numpy(), table.a), input_example=table.to_numpy("float32"))


if __name__ == "__main__":
    save_text_models()
    save_category_models()
    save_others()
    Path("expected.json").write_text(json.dumps(expected))
