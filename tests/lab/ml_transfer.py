"""Sends a generated layer or artifact up and down, and deletes it: `ml_transfer.py KIND MIB SECONDS` prints JSON.

The upload takes at least SECONDS. Nothing is kept in memory or on the disk.
"""

import hashlib
import http.client
import json
import os
import random
import sys
import time

import boto3
from ml_client import LOGIN, MLFLOW, REGISTRY, TRUST, request

HEADERS = {"Authorization": f"Basic {LOGIN}", "Content-Type": "application/octet-stream"}
PATIENCE = 3600


def upload(host, method, path, mebibytes, seconds):
    """Returns the digest and the answer. The data is random, so that no store compresses it or shares its blocks."""
    digest, source, began = hashlib.sha256(), random.Random(), time.monotonic()

    def pieces():
        for number in range(1, mebibytes + 1):
            time.sleep(max(0, began + seconds * number / mebibytes - time.monotonic()))
            digest.update(piece := source.randbytes(2**20))
            yield piece

    connection = http.client.HTTPSConnection(host, timeout=PATIENCE, context=TRUST)
    connection.request(method, path, pieces(), HEADERS | {"Content-Length": str(mebibytes * 2**20)})
    answer = connection.getresponse()
    assert answer.status < 300, (answer.status, answer.read())
    return digest.hexdigest(), answer


def download(host, path):
    connection = http.client.HTTPSConnection(host, timeout=PATIENCE, context=TRUST)
    connection.request("GET", path, headers=HEADERS)
    answer, digest = connection.getresponse(), hashlib.sha256()
    assert answer.status == 200, (answer.status, answer.read())
    while piece := answer.read(2**20):
        digest.update(piece)
    return digest.hexdigest()


def artifact(mebibytes, seconds):
    path = f"/api/2.0/mlflow-artifacts/artifacts/0/sizes-{os.urandom(4).hex()}/artifacts/weights"
    sent, _ = upload(MLFLOW, "PUT", path, mebibytes, seconds)
    try:
        return {"sent": sent, "received": download(MLFLOW, path)}
    finally:
        request(MLFLOW, "DELETE", path, timeout=PATIENCE)


def layer(mebibytes, seconds):
    """As Docker pushes: all data in one PATCH, then the digest. The S3 key in the environment is the registry's."""
    place = request(REGISTRY, "POST", "/v2/sizes/blobs/uploads/")[0].headers["Location"]
    sent, answer = upload(REGISTRY, "PATCH", place, mebibytes, seconds)
    request(REGISTRY, "PUT", f"{answer.headers['Location']}&digest=sha256:{sent}", timeout=PATIENCE)
    path = f"/v2/sizes/blobs/sha256:{sent}"
    try:
        return {"sent": sent, "received": download(REGISTRY, path)}
    finally:
        request(REGISTRY, "DELETE", path)
        # `registry garbage-collect` would also take the layers of other tests, which belong to no image.
        boto3.client("s3").delete_object(Bucket="images", Key=f"docker/registry/v2/blobs/sha256/{sent[:2]}/{sent}/data")


if __name__ == "__main__":
    json.dump({"layer": layer, "artifact": artifact}[sys.argv[1]](*map(int, sys.argv[2:])), sys.stdout)
