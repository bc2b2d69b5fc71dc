"""Tries to read the work of the team `vision` with the logins in the environment: `closed_probe.py TARGET`.

It prints, for each column of the table in SECURITY.md, the ways that have worked. `closed_probe.py` alone stores that
team's image and object. Anything but a success or a refusal is an error.
"""

import base64
import hashlib
import json
import os
import ssl
import subprocess
import sys
import urllib.error
import urllib.request

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

E = os.environ
DOMAIN = "ml.example.test"
TRUST = ssl.create_default_context(cafile=E["AWS_CA_BUNDLE"])
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
IMAGE = f"https://registry.{DOMAIN}/v2/vision/private"
OBJECT = {"Bucket": "vision", "Key": "private.txt"}
MLFLOW_LOGIN = f"{E.get('MLFLOW_TRACKING_USERNAME', '')}:{E.get('MLFLOW_TRACKING_PASSWORD', '')}"


def kubectl(*words):
    """The output, which is empty after a refusal."""
    done = subprocess.run(["kubectl", *words], capture_output=True, text=True, check=False, timeout=60)
    is_refused = any(word in done.stderr for word in ("orbidden", "You must be logged in", "Unauthorized"))
    assert done.returncode == 0 or is_refused, done.stderr
    return done.stdout


def request(url, login=MLFLOW_LOGIN, method="GET", body=None, kind="application/octet-stream"):
    headers = {"Accept": f"{MANIFEST}, */*", "Content-Type": kind, "X-MLFLOW-WORKSPACE": "vision"}
    headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    return urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method), timeout=60, context=TRUST)


def read(url, login=MLFLOW_LOGIN):
    """The text of the answer, which is empty after a refusal. What is in another workspace does not exist."""
    try:
        return request(url, login).read().decode()
    except urllib.error.HTTPError as error:
        if error.code not in (401, 403, 404):
            raise
        return ""


def s3():
    signature = "s3v4" if "AWS_ACCESS_KEY_ID" in E else UNSIGNED
    return boto3.client(
        "s3", "us-east-1", endpoint_url=f"https://s3.{DOMAIN}", config=Config(signature_version=signature)
    )


def stored_object():
    try:
        return s3().get_object(**OBJECT)["Body"].read().decode()
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] != 403:
            raise
        return ""


def secret_values():
    listed = json.loads(kubectl("-n", "vision", "get", "secrets", "-o", "json") or "{}")
    values = (value for secret in listed.get("items", ()) for value in secret.get("data", {}).values())
    return "".join(base64.b64decode(value).decode(errors="replace") for value in values)


def searched_logs():
    words = ("-n", "central-logs", "get", "secret", "mlops-infra-log-readers", "-o", "jsonpath={.data.password}")
    password = base64.b64decode(kubectl(*words)).decode()
    return read(f"https://logs.{DOMAIN}/select/logsql/query?query=Serving&limit=100", f"reader:{password}")


def through_api(pod):
    """What a server in a pod answers at its port 8000, by each way that the API has into a pod."""
    fetch = "import urllib.request as u; print(u.urlopen('http://127.0.0.1:8000/notes.txt').read())"
    return {
        "the API's proxy": kubectl("get", "--raw", f"/api/v1/namespaces/vision/pods/{pod}:8000/proxy/notes.txt"),
        "kubectl exec": kubectl("-n", "vision", "exec", pod, "-c", "program", "--", "python", "-c", fetch),
    }


def ways(target):
    mlflow = f"https://mlflow.{DOMAIN}/api/2.0"
    artifacts = f"{mlflow}/mlflow-artifacts/artifacts/{target['artifacts']}"
    kinds = ("pods", "jobs", "cronjobs", "deployments", "replicasets", "configmaps")
    variables = {kind: kubectl("-n", "vision", "get", kind, "-o", "json") for kind in kinds}
    variables["secrets"] = secret_values()
    variables["MLflow's tags"] = read(f"{mlflow}/mlflow/runs/get?run_id={target['run']}")
    variables["the recipe"] = read(f"{artifacts}/mlops.json")
    logs = {
        "kubectl logs": kubectl("-n", "vision", "logs", target["pod"], "--all-containers"),
        "MLflow": read(f"{artifacts}/logs/{target['log']}/000000.log"),
        "the log store": searched_logs(),
    }
    images = {"the manifest": read(f"{IMAGE}/manifests/1"), "the tags": read(f"{IMAGE}/tags/list")}
    images["the catalogue"] = read(f"https://registry.{DOMAIN}/v2/_catalog")
    answers = {
        "a run's port": (through_api(target["pod"]), "private"),
        "an endpoint's program": (through_api(target["replica"]), "private"),
        "variables": (variables, "private-value"),
        "logs": (logs, "Serving HTTP"),
        "images": (images, "private"),
        "buckets": ({"S3": stored_object()}, "private"),
    }
    return {column: [way for way, text in texts.items() if word in text] for column, (texts, word) in answers.items()}


def store():
    s3().put_object(**OBJECT, Body=b"private")
    config = json.dumps({"os": "linux", "architecture": "amd64"}).encode()
    digest = f"sha256:{hashlib.sha256(config).hexdigest()}"
    place = request(f"{IMAGE}/blobs/uploads/", method="POST", body=b"").headers["Location"]
    request(f"https://registry.{DOMAIN}{place}&digest={digest}", method="PUT", body=config)
    described = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest, "size": len(config)}
    manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "config": described, "layers": []}
    manifest["annotations"] = {"kind": "private"}
    request(f"{IMAGE}/manifests/1", method="PUT", body=json.dumps(manifest).encode(), kind=MANIFEST)


if __name__ == "__main__":
    json.dump(ways(json.loads(sys.argv[1])) if sys.argv[1:] else store(), sys.stdout)
