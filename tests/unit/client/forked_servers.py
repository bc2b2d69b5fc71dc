"""Starts a real model server for each order on its input. They are forks, so the libraries are imported only once.

It runs with the Python that has MLflow, and so also writes Parquet. Its arguments are the modules to import.
"""

import base64
import io
import json
import os
import signal
import sys
from importlib import import_module
from pathlib import Path

import pyarrow.parquet

from mlops_infra.pod import model_server
from mlops_infra.pod.contract.order import ServedModel


def serve(order):
    with Path(order["log"]).open("w") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    os.chdir(order["folder"])
    os.environ.update(order["env"])
    model_server.main(ServedModel.from_json(order["served"]))


def answer(order):
    file = io.BytesIO()
    if "rows" in order:
        pyarrow.parquet.write_table(pyarrow.Table.from_pylist(order["rows"]), file)
    elif not os.fork():
        serve(order)
    return base64.b64encode(file.getvalue()).decode()


if __name__ == "__main__":
    for name in sys.argv[1:]:
        import_module(name)
    for line in sys.stdin:
        sys.stdout.write(answer(json.loads(line)) + "\n")
        sys.stdout.flush()
    # The tests may have been killed.
    os.killpg(0, signal.SIGTERM)
