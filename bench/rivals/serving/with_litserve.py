import litserve
import numpy as np
import served


class Api(litserve.LitAPI):
    def setup(self, device):
        self.model = served.load()

    def decode_request(self, request):
        return np.array(request["inputs"])

    def batch(self, inputs):
        return np.concatenate(inputs)

    def predict(self, rows):
        return self.model(rows)

    def unbatch(self, output):
        return np.split(output, len(output))

    def encode_response(self, output):
        return {"predictions": output.tolist()}


if __name__ == "__main__":
    api = Api(max_batch_size=served.BATCH, batch_timeout=0.002 if served.BATCH > 1 else 0)
    server = litserve.LitServer(api, accelerator="cpu")
    server.run(host="127.0.0.1", port=served.PORT, log_level="warning", generate_client_file=False)
