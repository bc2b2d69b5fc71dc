"""Saves the models of bench/serving.py into the current folder. All take the 13 numbers of a wine."""

import mlflow.pytorch
import mlflow.sklearn
import numpy as np
import torch
from sklearn.datasets import load_wine
from sklearn.ensemble import RandomForestClassifier
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

wines, kinds = load_wine(return_X_y=True)
options = {"input_example": wines[:1], "pip_requirements": []}
models = {"linear": make_pipeline(StandardScaler(), LogisticRegression()), "forest": RandomForestClassifier(100)}
for name, model in models.items():
    mlflow.sklearn.save_model(model.fit(wines, kinds), name, serialization_format="cloudpickle", **options)
layers = [
    torch.nn.Linear(13, 256),
    torch.nn.ReLU(),
    torch.nn.Linear(256, 256),
    torch.nn.ReLU(),
    torch.nn.Linear(256, 3),
]
options["input_example"] = wines[:1].astype(np.float32)
mlflow.pytorch.save_model(torch.nn.Sequential(*layers), "torch", serialization_format="pickle", **options)
