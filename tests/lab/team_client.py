"""Uses MLflow's own client as its quick start does, with the login in the environment."""

import os
from pathlib import Path

import mlflow
from mlflow.tracing.attachments import Attachment


class Double(mlflow.pyfunc.PythonModel):
    def predict(self, model_input: list[int]):
        return [2 * one for one in model_input]


name, client = f"quick-{os.urandom(4).hex()}", mlflow.MlflowClient()
mlflow.set_experiment(name)
with mlflow.start_run(run_name="first") as run:
    mlflow.log_metric("loss", 0.5)
    mlflow.log_text("words", "notes.txt")
    mlflow.log_input(mlflow.data.from_pandas(mlflow.search_runs()[["run_id"]]))
    mlflow.pyfunc.log_model(name="model", python_model=Double(), registered_model_name=name, pip_requirements=[])
client.set_registered_model_alias(name, "best", "1")
assert mlflow.pyfunc.load_model(f"models:/{name}@best").predict([2]) == [4]
assert Path(mlflow.artifacts.download_artifacts(f"runs:/{run.info.run_id}/notes.txt")).read_text() == "words"

with mlflow.start_span("step") as span:
    span.set_inputs({"file": Attachment(content_type="text/plain", content_bytes=b"attached")})
mlflow.flush_trace_async_logging()
mlflow.log_feedback(trace_id=span.trace_id, value=True)
assert len(mlflow.search_traces()) == 1 and mlflow.get_trace(span.trace_id).data.spans

mlflow.genai.register_prompt(f"{name}-prompt", "Hello")
assert mlflow.genai.load_prompt(f"prompts:/{name}-prompt/1").template == "Hello"
