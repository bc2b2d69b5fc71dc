"""Saves the models of test_replay.py into a folder. It runs with the Python that has MLflow."""

import sys
from pathlib import Path

import mlflow.pyfunc
import pandas as pd


class Loan(mlflow.pyfunc.PythonModel):
    def __init__(self, kind):
        self.kind = kind

    def predict(self, context, model_input):
        if self.kind == "failing" and "student" in list(model_input["plan"]):
            raise ValueError(f"one of these categories is unknown: {list(model_input['plan'])}")
        return ((model_input.iloc[:, 0] > 20) != (self.kind == "opposite")).astype(int).to_numpy()


for kind in sys.argv[2:]:
    example = pd.DataFrame({"balance" if kind == "renamed" else "debt": [0.5, 40.5], "plan": "usual"})
    mlflow.pyfunc.save_model(
        Path(sys.argv[1], kind), python_model=Loan(kind), input_example=example, pip_requirements=[]
    )
