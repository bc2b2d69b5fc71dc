import served
from mlserver import MLModel
from mlserver.codecs import NumpyCodec
from mlserver.types import InferenceResponse


class Wine(MLModel):
    async def load(self):
        self.model = served.load()
        return True

    async def predict(self, payload):
        result = self.model(NumpyCodec.decode_input(payload.inputs[0]))
        return InferenceResponse(model_name=self.name, outputs=[NumpyCodec.encode_output("predictions", result)])
