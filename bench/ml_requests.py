"""The clients of ml.py, in the lab's network with the variables of a grant: `ml_requests.py FUNCTION ARGUMENT…`."""

from __future__ import annotations

import filecmp
import http.client
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from statistics import median

import boto3
import common  # noqa: F401 - it puts the tests' helpers on the path
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from ml_client import LOGIN, MLFLOW, TRUST, content_of, request

MODEL = MLFLOW.replace("mlflow.", "wine.")
WINE = json.dumps({"inputs": [{"name": "wines", "datatype": "FP64", "shape": [1, 13], "data": [1.5] * 13}]})


def predicts(connection: http.client.HTTPConnection, key: str = "") -> bool:
    try:
        connection.request(
            "POST",
            "/v2/models/wine/infer",
            WINE,
            {"Content-Type": "application/json", "Authorization": f"Bearer {key}"},
        )
        answer = connection.getresponse()
        return bool(answer.read()) and answer.status == 200
    except (OSError, http.client.HTTPException):
        return False


def artifact(store: str, size: str) -> dict[str, float]:
    """Seconds, as MLflow's client and as boto3 do it."""
    s3, path = boto3.client("s3", endpoint_url=f"http://{store}:8333"), "/api/2.0/mlflow-artifacts/artifacts/0/large"
    with tempfile.TemporaryDirectory() as folder:
        sent, received, times = Path(folder, "sent"), Path(folder, "received"), {}
        with sent.open("wb") as file:
            file.writelines(os.urandom(2**24) for _ in range(int(size) // 2**24))

        def through_mlflow(method: str) -> None:
            connection = http.client.HTTPSConnection(MLFLOW, timeout=600, context=TRUST, blocksize=2**20)
            with sent.open("rb") as source, received.open("wb") as target:
                body, length = (source, size) if method == "PUT" else (None, "0")
                connection.request(method, path, body, {"Authorization": f"Basic {LOGIN}", "Content-Length": length})
                answer = connection.getresponse()
                assert answer.status == 200, answer.status
                shutil.copyfileobj(answer, target, 2**20)

        for name, work in {
            "store up": lambda: s3.upload_file(str(sent), "datasets", "large"),
            "store down": lambda: s3.download_file("datasets", "large", str(received)),
            "mlflow up": lambda: through_mlflow("PUT"),
            "mlflow down": lambda: through_mlflow("GET"),
        }.items():
            os.sync()
            began = time.monotonic()
            work()
            times[name] = time.monotonic() - began
            assert name.endswith("up") or filecmp.cmp(sent, received, shallow=False), name
    s3.delete_object(Bucket="datasets", Key="large")
    request(MLFLOW, "DELETE", path)
    return times


def latency(pod: str) -> dict[str, float]:
    return medians(
        {"ingress": http.client.HTTPSConnection(MODEL, context=TRUST), "pod": http.client.HTTPConnection(pod, 8080)}
    )


def endpoints(*names: str) -> dict[str, float]:
    return medians({name: http.client.HTTPSConnection(MLFLOW.replace("mlflow", name), context=TRUST) for name in names})


def new_connections(name: str) -> dict[str, float]:
    return medians({name: http.client.HTTPSConnection(MLFLOW.replace("mlflow", name), context=TRUST)}, reconnects=True)


def medians(ways: dict[str, http.client.HTTPConnection], *, reconnects: bool = False) -> dict[str, float]:
    """In milliseconds, of requests in turns."""
    times: dict[str, list[float]] = {name: [] for name in ways}
    for _ in range(1000):
        for name, connection in ways.items():
            began = time.perf_counter()
            assert predicts(connection, os.environ.get("KEY", ""))
            times[name].append(time.perf_counter() - began)
            if reconnects:
                connection.close()
    return {name: 1000 * median(found) for name, found in times.items()}


def repeated(attempt: Callable[[], bool], pause: float) -> list[tuple[float, bool]]:
    """The start and the success of each attempt. A new one starts after each pause, until SIGTERM."""
    attempts, stopped = [], []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
    with ThreadPoolExecutor(60) as pool:
        while not stopped:
            pool.submit(lambda: attempts.append((time.time(), attempt())))
            time.sleep(pause)
    return attempts


def predictions() -> dict[str, list[tuple[float, bool]]]:
    """Ten new connections a second. Each must be answered within 5 s."""

    def attempt() -> bool:
        with closing(http.client.HTTPSConnection(MODEL, timeout=5, context=TRUST)) as connection:
            return predicts(connection)

    return {"attempts": repeated(attempt, 0.1)}


def objects() -> dict[str, list]:
    """Writes and reads two objects a second, with the time limits of boto3, but without its retries."""
    patience = Config(retries={"max_attempts": 0}, max_pool_connections=60)
    s3, acknowledged = boto3.client("s3", config=patience), []

    def attempt() -> bool:
        name = os.urandom(8).hex()
        try:
            s3.put_object(Bucket="datasets", Key=name, Body=content_of(name))
            acknowledged.append(["object", name])
            return s3.get_object(Bucket="datasets", Key=name)["Body"].read() == content_of(name)
        except (BotoCoreError, ClientError):
            return False

    return {"attempts": repeated(attempt, 0.5), "acknowledged": acknowledged}


if __name__ == "__main__":
    json.dump(globals()[sys.argv[1]](*sys.argv[2:]), sys.stdout)
