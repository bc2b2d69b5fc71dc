"""The model that a rival serves, loaded as `pyfunc` like ours. MODEL is its folder, and BATCH the size of a batch."""

import os

import mlflow.pyfunc

BATCH, PORT = int(os.environ["BATCH"]), int(os.environ["PORT"])


def load():
    """Returns a function from an array of rows to their predictions."""
    model = mlflow.pyfunc.load_model(os.environ["MODEL"])
    (kind,) = model.metadata.get_input_schema().numpy_types()
    return lambda rows: model.predict(rows.astype(kind, copy=False))
