"""Saves the models of test_model_server.py into a folder. It runs with the Python that has MLflow."""

import json
import sys
from datetime import datetime
from pathlib import Path

import mlflow.pyfunc
import mlflow.sklearn
import numpy as np
import pandas as pd
from mlflow.models import ModelSignature
from mlflow.types import ColSpec, ParamSchema, ParamSpec, Schema, TensorSpec
from mlflow.types.llm import ChatCompletionResponse
from mlflow.types.schema import AnyType, Array, DataType, Map, Object, Property
from sklearn.compose import make_column_transformer
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline

PLAIN = ("boolean", "integer", "long", "float", "double", "string", "binary", "datetime")
NESTED = {
    "array": Array(DataType.double),
    "object": Object([Property("a", DataType.long), Property("b", DataType.string, required=False)]),
    "map": Map(DataType.long),
    "any": AnyType(),
}


class Echo(mlflow.pyfunc.PythonModel):
    """Returns its input, and with the parameter `show` the types that it has got."""

    def predict(self, context, model_input, params=None):
        if params and params["show"]:
            return {name: [repr(value) for value in column] for name, column in model_input.items()}
        return model_input


class Hinted(mlflow.pyfunc.PythonModel):
    def predict(self, model_input: list[bytes]) -> list[int]:
        return [len(picture) for picture in model_input]


class Dated(mlflow.pyfunc.PythonModel):
    def predict(self, model_input: list[datetime]) -> list[int]:
        return [moment.year for moment in model_input]


class Chat(mlflow.pyfunc.ChatModel):
    def predict(self, context, messages, params):
        message = {"role": "assistant", "content": f"{messages[-1].content} {params.max_tokens}"}
        return ChatCompletionResponse.from_dict({"choices": [{"message": message}], "created": 1})


class Rows(mlflow.pyfunc.PythonModel):
    """Multiplies each row, and fails on 13. It notes each call, and waits while there is a file `hold`."""

    def predict(self, context, model_input, params=None):
        import os
        import time

        values = np.asarray(model_input["x"], float)
        with Path("calls").open("a") as calls:
            calls.write(f"{os.getpid()} {len(values)}\n")
        while Path("hold").exists():
            time.sleep(0.002)
        time.sleep(0.002)
        if 13 in values:
            raise ValueError(f"unlucky: {values.tolist()}")
        if 66 in values:
            os._exit(9)
        table = pd.DataFrame({"x": values, "y": values * params["scale"]})
        forms = {"table": table, "sorted": table.sort_values("x"), "sum": [table.y.sum()], "array": table.y.to_numpy()}
        forms["pair"] = [values.tolist(), table.y.tolist()]
        return forms[params["form"]]


def save(name, model, inputs=None, params=(), **options):
    signature = inputs and ModelSignature(Schema(inputs), params=ParamSchema(list(params)) if params else None)
    path = Path(sys.argv[1], name)
    mlflow.pyfunc.save_model(path, python_model=model, signature=signature, pip_requirements=[], **options)


def save_classifiers():
    """Their signature is inferred, as by autologging. `expected.json` has scikit-learn's own probabilities."""
    rows = pd.DataFrame({"debt": np.linspace(0, 40, 41), "children": 1, "owns": True})
    rows["since"] = pd.Timestamp("2023-03-14T10:00:00.25")
    model = make_pipeline(make_column_transformer(("passthrough", ["debt"])), LogisticRegression())
    model.fit(rows, np.where(rows.debt > 20, "Yes", "No"))
    options = {"input_example": rows[:2], "pip_requirements": [], "serialization_format": "cloudpickle"}
    mlflow.sklearn.save_model(model, Path(sys.argv[1], "classifier"), **options)
    mlflow.sklearn.save_model(model, Path(sys.argv[1], "scorer"), pyfunc_predict_fn="predict_proba", **options)
    Path(sys.argv[1], "expected.json").write_text(json.dumps(model.predict_proba(rows).tolist()))


if __name__ == "__main__":
    for name, kinds in {"columns": {kind: kind for kind in PLAIN}, "nested": NESTED}.items():
        columns = [ColSpec("long", "id"), *(ColSpec(kind, column, required=False) for column, kind in kinds.items())]
        save(name, Echo(), columns, [ParamSpec("show", "boolean", default=False)])
    save("tensor", Echo(), [TensorSpec(np.dtype("uint8"), (-1, 2, 2))])
    save("tensors", Echo(), [TensorSpec(np.dtype("float32"), (-1, 2), "a"), TensorSpec(np.dtype("int64"), (-1,), "b")])
    save("flags", Echo(), [TensorSpec(np.dtype("bool"), (-1,), "on"), TensorSpec(np.dtype("int32"), (-1,), "count")])
    inner = Object([Property("on", DataType.boolean), Property("count", DataType.long)])
    deep = {"flags": Array(DataType.boolean), "times": Array(DataType.datetime), "items": Array(inner)}
    save("deep", Echo(), [ColSpec(kind, name) for name, kind in (deep | {"map": Map(DataType.boolean)}).items()])
    save("unnamed", Echo(), [ColSpec("boolean"), ColSpec("integer")])
    save_classifiers()
    save("text", Echo(), [ColSpec("string")])
    save("unsigned", Echo())
    save("hinted", Hinted(), input_example=[b"\xff\xd8\x00"])
    save("dated", Dated())
    save("chat", Chat())
    params = [ParamSpec("scale", "double", 2.0), ParamSpec("form", "string", "table")]
    # MLflow logs a parameter of the example also if the signature lacks it.
    example = (pd.DataFrame({"x": [1.0]}), {"undeclared": 1})
    save("rows", Rows(), [ColSpec("double", "x")], params, input_example=example)
    table = {
        "id": [1, 2],
        "double": [0.5, None],
        "binary": [b"\xff\x00", b""],
        "datetime": pd.to_datetime(["2024", "2025"]),
    }
    pd.DataFrame(table).to_parquet(Path(sys.argv[1], "table.parquet"))
    times = pd.to_datetime(["2024-02-28T11:00:00+01:00"])
    loose = pd.DataFrame({"id": [1], "integer": [40.0], "boolean": ["false"], "datetime": times})
    loose.to_parquet(Path(sys.argv[1], "loose.parquet"))
    loose.assign(integer=3.7).to_parquet(Path(sys.argv[1], "fraction.parquet"))
