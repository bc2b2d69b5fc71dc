# One image trains and serves, so that a model is loaded by the libraries that have saved it.
ARG BASE=docker.io/library/python:3.13-slim
FROM $BASE
COPY requirements.txt /app/
RUN pip install --quiet --no-cache-dir --root-user-action=ignore -r /app/requirements.txt
COPY train.py compare.py serve.py /app/
WORKDIR /app
ENV HOME=/tmp MLFLOW_DISABLE_TELEMETRY=true MLFLOW_ENABLE_ARTIFACTS_PROGRESS_BAR=false GIT_PYTHON_REFRESH=quiet
USER 65532:65532
