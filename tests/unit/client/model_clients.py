"""Serves the models that a script has saved, and sends them the same rows in each format."""

import base64
import csv
import io
import json
import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

import httpx

from local_replica import SOURCE, free_port, is_open, process, until
from mlops_infra.pod.contract.order import ServedModel

V2 = "/v2/models/m/infer"
CSV = "text/csv"
PARQUET = "application/vnd.apache.parquet"


class NotStartedError(Exception):
    """The text is the server's log."""


class Models:
    """`expected` has what the script has computed in Python, by the name of the model."""

    def __init__(self, folder, parent, client):
        self.folder = folder
        self.expected = json.loads((folder / "expected.json").read_text())
        self._parent = parent
        self.client = client
        self._endpoints = {}

    def _ask_parent(self, order):
        print(json.dumps(order), file=self._parent.stdin, flush=True)
        return self._parent.stdout.readline()

    def parquet_of(self, rows):
        return base64.b64decode(self._ask_parent({"rows": rows}))

    def serve(self, name, batch=1, **variables):
        key = (name, batch, *variables.items())
        if key not in self._endpoints:
            served = ServedModel(name="m", version="1", port=free_port(), batch=batch)
            log = self.folder / f"{served.port}.log"
            log.touch()
            order = {"folder": str(self.folder / name), "served": served.to_json(), "env": variables, "log": str(log)}
            self._ask_parent(order)

            def has_failed():
                return "is loaded" not in (text := log.read_text()) and ("Traceback" in text or "mlops: the " in text)

            until(lambda: is_open(served.port) or has_failed(), 300)
            if not is_open(served.port):
                # The traceback of a failed example comes before the server's own last line.
                last_words = "mlops: the " if "the model has failed" in log.read_text() else "mlops: the |Error"
                until(lambda: re.search(last_words, log.read_text()))
                raise NotStartedError(log.read_text())
            self._endpoints[key] = Endpoint(self, served.port, log)
        return self._endpoints[key]


@contextmanager
def saved_by(script, python, folder, *modules):
    here = Path(__file__).parent
    env = os.environ | {"PYTHONPATH": str(SOURCE), "OMP_NUM_THREADS": "1", "MLFLOW_DISABLE_TELEMETRY": "true"}
    subprocess.run([python, "-W", "ignore", here / script], check=True, cwd=folder, env=env)
    command = [python, "-P", here / "forked_servers.py", *modules]
    with (
        process(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as parent,
        httpx.Client(timeout=300, trust_env=False) as client,
    ):
        yield Models(folder, parent, client)


class Endpoint:
    def __init__(self, models, port, log):
        self._models = models
        self._url = f"http://127.0.0.1:{port}"
        self.log = log

    def post(self, body, kind="application/json", path="/invocations"):
        """Returns the status, with the predictions or the error. In /v2 they are the data of the first output."""
        content = json.dumps(body) if isinstance(body, dict) else body
        answer = self._models.client.post(self._url + path, content=content, headers={"Content-Type": kind})
        said = answer.json()
        if answer.status_code != 200:
            return answer.status_code, said["error"]
        return 200, said["outputs"][0]["data"] if path == V2 else said["predictions"]

    def in_each_format(self, rows):
        """Returns what `post` returns for these records, by the name of the format."""
        names = list(rows[0])
        columns = {name: [row[name] for row in rows] for name in names}
        split = {"columns": names, "data": [list(row.values()) for row in rows]}
        text = io.StringIO()
        csv.writer(text).writerows([names, *split["data"]])
        return {
            "records": self.post({"dataframe_records": rows}),
            "split": self.post({"dataframe_split": split}),
            "instances": self.post({"instances": rows}),
            "inputs": self.post({"inputs": rows}),
            "columns": self.post({"inputs": columns}),
            "csv": self.post(text.getvalue(), CSV),
            "parquet": self.post(self._models.parquet_of(rows), PARQUET),
            "v2": self.post({"inputs": [tensor_of(*column) for column in columns.items()]}, path=V2),
        }


def tensor_of(name, values):
    kinds = {type(value) for value in values if value is not None}
    datatype = {str: "BYTES", int: "INT64", bool: "BOOL"}.get(next(iter(kinds), None), "FP64")
    return {"name": name, "datatype": datatype, "shape": [len(values)], "data": values}


def differing(answers, expected):
    """Returns the answers of `in_each_format` that are not 200 with these predictions."""
    return {name: answer for name, answer in answers.items() if answer != (200, expected)}


def not_refused(answers, *words):
    """Returns those that are not 400 with these words."""
    return {
        name: (status, said)
        for name, (status, said) in answers.items()
        if status != 400 or not all(word in said for word in words)
    }
