import bentoml
import numpy as np
import served


@bentoml.service(logging={"access": {"enabled": False}}, metrics={"enabled": False})
class Wine:
    def __init__(self):
        self.model = served.load()

    @bentoml.api(batchable=served.BATCH > 1, max_batch_size=max(served.BATCH, 2))
    def predict(self, inputs: np.ndarray) -> np.ndarray:
        return self.model(inputs)
