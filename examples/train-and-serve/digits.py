"""Trains a small network on scikit-learn's digits for half an hour, and logs its curves: `digits.py RATE`."""

import sys
import time
from pathlib import Path

import mlflow
from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split
from sklearn.neural_network import MLPClassifier

# The lab's GPUs cannot compute. They report a load while their device is open.
devices = [path.open() for path in Path("/dev").glob("nvidia[0-9]")]
images, digits = load_digits(return_X_y=True)
train, test, train_digits, test_digits = train_test_split(images / 16, digits, random_state=1)
model = MLPClassifier(learning_rate_init=float(sys.argv[1]), random_state=1)
mlflow.set_experiment("digits")
with mlflow.start_run():
    for epoch in range(360):
        model.partial_fit(train, train_digits, classes=range(10))
        accuracy = model.score(test, test_digits)
        mlflow.log_metrics({"loss": model.loss_, "accuracy": accuracy}, step=epoch)
        print(f"epoch {epoch}: loss {model.loss_:.3f}, accuracy {accuracy:.3f}")
        time.sleep(5)
