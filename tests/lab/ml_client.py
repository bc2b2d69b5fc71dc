"""A client of the ML services with the variables of a grant: `ml_client.py FUNCTION ARGUMENT…` prints JSON."""

import base64
import hashlib
import http.client
import json
import os
import signal
import ssl
import sys
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

E = os.environ
TRUST = ssl.create_default_context(cafile=E["MLFLOW_TRACKING_SERVER_CERT_PATH"])
MLFLOW = urlsplit(E["MLFLOW_TRACKING_URI"]).netloc
REGISTRY = MLFLOW.replace("mlflow.", "registry.")
TEAM = E.get("MLFLOW_WORKSPACE", "")
FOLDER = f"{TEAM}/" if TEAM else ""
"""Where the login may push images."""
LOGIN = base64.b64encode(f"{E['MLFLOW_TRACKING_USERNAME']}:{E['MLFLOW_TRACKING_PASSWORD']}".encode()).decode()


class RefusedError(Exception):
    """An answer with this status."""


def request(host, method, path, body=None, kind="application/json", timeout=60):
    connection = http.client.HTTPSConnection(host, timeout=timeout, context=TRUST)
    try:
        connection.request(method, path, body, {"Authorization": f"Basic {LOGIN}", "Content-Type": kind})
        answer = connection.getresponse()
        content = answer.read()
    finally:
        connection.close()
    if answer.status >= 300:
        raise RefusedError(answer.status)
    return answer, content


def mlflow(path, timeout=60, **fields):
    body = json.dumps(fields) if fields else None
    return json.loads(request(MLFLOW, "POST" if fields else "GET", f"/api/2.0/mlflow/{path}", body, timeout=timeout)[1])


@cache
def experiment():
    """A team has no default experiment."""
    if "MLFLOW_WORKSPACE" not in E:
        return "0"
    found = mlflow("experiments/search", max_results=1, filter="name = 'client'").get("experiments")
    return (found[0] if found else mlflow("experiments/create", name="client"))["experiment_id"]


def artifact(run):
    return f"/api/2.0/mlflow-artifacts/artifacts/{experiment()}/{run}/artifacts/weights"


def content_of(name):
    return hashlib.sha256(name.encode()).digest() * 4000


def log_run(acknowledged, timeout=60):
    """Appends each write that was confirmed."""
    now = int(time.time() * 1000)
    run = mlflow("runs/create", timeout, experiment_id=experiment(), start_time=now)["run"]["info"]["run_id"]
    acknowledged.append(["run", run])
    mlflow("runs/log-metric", timeout, run_id=run, key="loss", value=0.5, timestamp=now)
    acknowledged.append(["metric", run])
    request(MLFLOW, "PUT", artifact(run), content_of(run), "application/octet-stream", timeout)
    acknowledged.append(["artifact", run])


def push_layer(name):
    place = request(REGISTRY, "POST", f"/v2/{FOLDER}{name}/blobs/uploads/")[0].headers["Location"]
    request(REGISTRY, "PUT", f"{place}&digest={digest_of(name)}", content_of(name), "application/octet-stream")


def digest_of(name):
    return f"sha256:{hashlib.sha256(content_of(name)).hexdigest()}"


def put_object(name, bucket=TEAM or "datasets"):
    boto3.client("s3").put_object(Bucket=bucket, Key=name, Body=content_of(name))


def write(name):
    """One run, and a layer and an object where the grant has logins for them."""
    done = []
    log_run(done)
    if "REGISTRY" in E:
        push_layer(name)
        done.append(["layer", name])
    if "AWS_ENDPOINT_URL" in E:
        put_object(name)
        done.append(["object", name])
    return done


def lost(file):
    """Those of the writes in this file that cannot be read."""

    def is_there(kind, name):
        if kind == "artifact":
            return request(MLFLOW, "GET", artifact(name))[1] == content_of(name)
        if kind == "layer":
            return request(REGISTRY, "GET", f"/v2/{FOLDER}{name}/blobs/{digest_of(name)}")[1] == content_of(name)
        if kind == "object":
            return boto3.client("s3").get_object(Bucket=TEAM or "datasets", Key=name)["Body"].read() == content_of(name)
        return bool(mlflow(f"runs/get?run_id={name}")["run"]["data"].get("metrics")) or kind == "run"

    return [one for one in json.loads(Path(file).read_text()) if outcome(is_there, *one) is not True]


def outcome(function, *arguments):
    """Its result, or the status with which it was refused."""
    try:
        return function(*arguments)
    except RefusedError as error:
        return error.args[0]
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def deleted_run():
    log_run(done := [])
    mlflow("runs/delete", run_id=done[0][1])
    return done[0][1]


def has_artifact(run):
    return b"weights" in request(MLFLOW, "GET", f"/api/2.0/mlflow-artifacts/artifacts?path=0/{run}/artifacts")[1]


def model_files(name):
    """For each version of a registered model, whether its description can be downloaded."""
    versions = mlflow(f"model-versions/search?filter=name%3D%27{name}%27")["model_versions"]
    places = (mlflow(f"model-versions/get-download-uri?name={name}&version={one['version']}") for one in versions)
    paths = (f"/api/2.0/mlflow-artifacts/artifacts{urlsplit(one['artifact_uri']).path}/MLmodel" for one in places)
    return [b"flavors" in request(MLFLOW, "GET", path)[1] for path in paths]


def has_image(name):
    return bool(json.loads(request(REGISTRY, "GET", f"/v2/{name}/tags/list")[1])["tags"])


def upload(file, key):
    boto3.client("s3").upload_file(file, "datasets", key)


def refusals(bucket):
    """The statuses of uploads that cannot succeed. boto3 sends their bodies only after "100 Continue"."""
    s3 = boto3.client("s3", config=Config(retries={"total_max_attempts": 1}))

    def status(size):
        # Garage closes the connection when it refuses, and nginx answers 502 if it is still sending the body then.
        # Clients repeat that. boto3's own retries are off because they would also hide an attempt that hangs.
        for _ in range(5):
            found = outcome(partial(s3.put_object, Bucket=bucket, Key="a", Body=bytes(size)))
            if found != 502:
                break
        return found

    return [status(size) for size in (32, 2**16) * 4]


def presigned(key):
    """The object, by a URL with boto3's default signature."""
    url = boto3.client("s3").generate_presigned_url("get_object", {"Bucket": "datasets", "Key": key})
    with urllib.request.urlopen(url, context=TRUST) as answer:
        return answer.read().decode()


def slow_download():
    """Prints a line when the first bytes of a large artifact are here, and reads on after SIGTERM."""
    content, path, resumed = os.urandom(2**20) * 200, artifact("large"), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: resumed.set())
    request(MLFLOW, "PUT", path, content, "application/octet-stream", 300)
    connection = http.client.HTTPSConnection(MLFLOW, timeout=120, context=TRUST)
    connection.request("GET", path, headers={"Authorization": f"Basic {LOGIN}"})
    answer = connection.getresponse()
    os.write(1, b"%d\n" % answer.status)
    resumed.wait(600)
    try:
        return "whole" if answer.read() == content else "wrong"
    except (OSError, http.client.HTTPException):
        return "broken off"


def load(pause=0.5):
    """Logs runs until SIGTERM, a new one after each pause. Returns the writes, and start, end and success of each."""
    acknowledged, attempts, stopped = [], [], []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))

    def attempt():
        began, writes = time.time(), []
        try:
            log_run(writes, timeout=10)
            attempts.append((began, time.time(), True))
        except (OSError, RefusedError, http.client.HTTPException) as error:
            attempts.append((began, time.time(), False))
            print(f"{time.ctime(began)}: {error!r} after {len(writes)} writes", file=sys.stderr)  # noqa: T201
        finally:
            acknowledged.extend(writes)

    with ThreadPoolExecutor(40) as pool:
        while not stopped:
            pool.submit(attempt)
            time.sleep(float(pause))
    return {"acknowledged": acknowledged, "attempts": sorted(attempts)}


if __name__ == "__main__":
    json.dump(globals()[sys.argv[1]](*sys.argv[2:]), sys.stdout)
