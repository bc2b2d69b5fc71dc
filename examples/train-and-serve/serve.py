"""Serves version $MODEL_VERSION of the model with the Open Inference Protocol, at /v2/models/wine/infer."""

import os

import kserve
import mlflow.pyfunc
import numpy as np
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from kserve.errors import InferenceError, InvalidInput
from kserve.model_server import app
from kserve.utils.utils import get_predict_response
from prometheus_client import Counter

NAME, VERSION = "wine", os.environ["MODEL_VERSION"]
PREDICTIONS = Counter("model_predictions", "Valid requests, by their outcome.", ["version", "outcome"])


class Model(kserve.Model):
    def load(self):
        self.model = mlflow.pyfunc.load_model(f"models:/{NAME}/{VERSION}")
        self.width = self.model.metadata.get_input_schema().inputs[0].shape[1]
        self.ready = True

    def rows(self, payload):
        """A client's mistake is a 400 and is not counted, so that no client can roll a good model back."""
        try:
            (tensor,) = payload.inputs
            rows = np.asarray(tensor.as_numpy(), dtype=np.float64)
        except (AttributeError, OverflowError, TypeError, ValueError) as error:
            raise InvalidInput(f"expected one input with numbers: {error}") from error
        if rows.ndim != 2 or not len(rows) or rows.shape[1] != self.width or not (abs(rows) < 1e9).all():
            raise InvalidInput(f"expected rows of {self.width} measurements")
        return rows

    def predict(self, payload, headers=None):
        rows = self.rows(payload)
        try:
            response = get_predict_response(payload, self.model.predict(rows), self.name)
        except Exception as error:
            PREDICTIONS.labels(VERSION, "failed").inc()
            raise InferenceError(f"version {VERSION} has failed: {error}") from error
        PREDICTIONS.labels(VERSION, "ok").inc()
        response.parameters = {"version": VERSION}
        return response


@app.exception_handler(RequestValidationError)
def malformed(_, error):
    """FastAPI's own answer is 422."""
    return JSONResponse({"error": "; ".join(f"{one['loc'][-1]}: {one['msg']}" for one in error.errors())}, 400)


if __name__ == "__main__":
    model = Model(NAME)
    model.load()
    kserve.ModelServer(enable_grpc=False, enable_latency_logging=False).start([model])
