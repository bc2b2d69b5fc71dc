"""Tries the actions of the table in docs/how-to/access.md with the logins in the environment, and prints JSON.

`ml_rights.py prepare` makes the data of another user; `ml_rights.py rights DOMAIN DATA` answers "yes" or "no" for each
action. Anything but a success or a refusal is reported as it is. It needs only kubectl and boto3, so it runs in a pod.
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
from contextlib import suppress

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

E = os.environ
MLFLOW = E["MLFLOW_TRACKING_URI"]
REGISTRY = E.get("REGISTRY_URL") or MLFLOW.replace("mlflow.", "registry.")
TRUST = ssl.create_default_context(cafile=E.get("AWS_CA_BUNDLE"))
S3 = boto3.client("s3", config=Config(signature_version="s3v4" if "AWS_ACCESS_KEY_ID" in E else UNSIGNED))
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
KUBECTL_REFUSALS = ("forbidden", "Forbidden", "You must be logged in", "Unauthorized")


class RefusedError(Exception):
    """The server has understood the request, and does not allow it."""


def new_name():
    return f"roles-{os.urandom(4).hex()}"


def kubectl(*words):
    done = subprocess.run(["kubectl", *words], capture_output=True, text=True, check=False)
    if done.returncode:
        raise (RefusedError if any(word in done.stderr for word in KUBECTL_REFUSALS) else OSError)(done.stderr)


def create(*words, namespace="apps"):
    kubectl("-n", namespace, *words, "--dry-run=server")


def ingress(host, *options):
    create("create", "ingress", "roles", f"--rule={host}/api*=none:80", *options)


def http(method, url, body=None, kind="application/json"):
    headers = {"Content-Type": kind, "Accept": f"{MANIFEST}, */*"}
    if user := E.get("MLFLOW_TRACKING_USERNAME"):
        login = base64.b64encode(f"{user}:{E['MLFLOW_TRACKING_PASSWORD']}".encode()).decode()
        headers["Authorization"] = f"Basic {login}"
    request = urllib.request.Request(url, body, headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60, context=TRUST) as answer:
            return answer.headers, answer.read()
    except urllib.error.HTTPError as error:
        text = error.read().decode()
        is_refusal = error.code in (401, 403) or "Invalid model version source" in text
        raise (RefusedError if is_refusal else OSError)(f"{error.code} {text}") from None


def mlflow(path, **fields):
    return json.loads(http("POST", f"{MLFLOW}/api/2.0/mlflow/{path}", json.dumps(fields).encode())[1])


def artifact(path):
    return f"{MLFLOW}/api/2.0/mlflow-artifacts/artifacts/{path}"


def experiment_with_run():
    experiment = mlflow("experiments/create", name=new_name())["experiment_id"]
    run = mlflow("runs/create", experiment_id=experiment)["run"]["info"]["run_id"]
    folder = f"{experiment}/{run}/artifacts"
    http("PUT", artifact(f"{folder}/weights"), b"weights", "application/octet-stream")
    return {"experiment": experiment, "run": run, "folder": folder}


def register(source, **more):
    mlflow("registered-models/create", name=(name := new_name()))
    mlflow("model-versions/create", name=name, source=source, **more)
    return name


def push():
    """Pushes an image without layers, and returns the path of its manifest."""
    config = json.dumps({"os": "linux", "architecture": "amd64", "author": new_name()}).encode()
    digest = f"sha256:{hashlib.sha256(config).hexdigest()}"
    place = http("POST", f"{REGISTRY}/v2/roles/blobs/uploads/", b"")[0]["Location"]
    http("PUT", f"{REGISTRY}{place}&digest={digest}", config, "application/octet-stream")
    described = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest, "size": len(config)}
    manifest = json.dumps({"schemaVersion": 2, "mediaType": MANIFEST, "config": described, "layers": []}).encode()
    stored = http("PUT", f"{REGISTRY}/v2/roles/manifests/{new_name()}", manifest, MANIFEST)[0]
    return f"/v2/roles/manifests/{stored['Docker-Content-Digest']}"


def prepare():
    data = experiment_with_run()
    S3.put_object(Bucket="datasets", Key="roles/theirs", Body=b"theirs")
    return data | {"model": register(f"mlflow-artifacts:/{data['folder']}", run_id=data["run"]), "image": push()}


def actions(domain, theirs):
    """The attempts for each row of the table."""
    run, folder, weights = theirs["run"], theirs["folder"], f"{theirs['folder']}/weights"
    alias = f"--annotation=nginx.ingress.kubernetes.io/server-alias=MLflow.{domain}"
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::datasets/*"}
    site = {"IndexDocument": {"Suffix": "index.html"}}
    places = ("s3://datasets/roles", "s3://images/docker", "file:///etc", "/etc", f"mlflow-artifacts:/{folder}")
    mine = {"Bucket": "datasets", "Key": "roles/mine"}
    deployment = ("create", "deployment", "roles", "--image=none")
    return {
        "list the pods of all namespaces": [lambda: kubectl("get", "pods", "-A")],
        "deploy in the operators' namespaces": [lambda: create(*deployment)],
        "read Secrets there": [lambda: kubectl("-n", "apps", "get", "secrets")],
        "start a privileged pod there": [lambda: create("run", "roles", "--image=none", "--privileged")],
        "deploy in the platform's namespaces": [lambda: create(*deployment, namespace="mlops-ml")],
        "read the Secrets of the ML services": [lambda: kubectl("-n", "mlops-ml", "get", "secrets")],
        "claim a free host name": [lambda: ingress(f"roles.{domain}")],
        "claim a host name of the platform": [
            lambda name=name: ingress(f"{name}.{domain}") for name in ("mlflow", "registry", "s3", "grafana")
        ],
        "claim one by a wildcard or an alias": [
            lambda: ingress(f"*.{domain}"),
            lambda: ingress(f"roles.{domain}", alias),
        ],
        "read all runs and artifacts": [
            lambda: http("GET", f"{MLFLOW}/api/2.0/mlflow/runs/get?run_id={run}"),
            lambda: http("GET", artifact(weights)),
            lambda: http("GET", f"{MLFLOW}/model-versions/get-artifact?name={theirs['model']}&version=1&path=weights"),
        ],
        "create an experiment, and log to it": [experiment_with_run],
        "log to the experiments of others": [
            lambda: mlflow("runs/create", experiment_id=theirs["experiment"]),
            lambda: mlflow("runs/set-tag", run_id=run, key="a", value="b"),
        ],
        "write the artifacts of others": [
            lambda: http("PUT", artifact(weights), b"other", "application/octet-stream"),
            lambda: http("POST", f"{MLFLOW}/ajax-api/2.0/mlflow/upload-artifact?run_uuid={run}&path=more", b"{}"),
        ],
        "register a run's files as a new model": [lambda: register(f"runs:/{run}/weights", run_id=run)],
        "change the models of others": [
            lambda: mlflow("registered-models/alias", name=theirs["model"], alias="best", version="1")
        ],
        "choose the artifact location of an experiment": [
            lambda place=place, field=field: mlflow("experiments/create", name=new_name(), **{field: place})
            for place in places
            for field in ("artifact_location", "artifactLocation")
        ],
        "register a model from a bucket or a path": [lambda place=place: register(place) for place in places],
        "create users": [lambda: mlflow("users/create", username=new_name(), password=new_name())],
        "list and read `ml.buckets`": [
            lambda: S3.list_objects_v2(Bucket="datasets", Prefix="roles/"),
            lambda: S3.get_object(Bucket="datasets", Key="roles/theirs")["Body"].read(100),
        ],
        "write and delete objects there": [lambda: S3.put_object(**mine, Body=b"x"), lambda: S3.delete_object(**mine)],
        "read the buckets of MLflow and the registry": [
            lambda: S3.get_object(Bucket="mlflow", Key=weights),
            lambda: S3.list_objects_v2(Bucket="images"),
        ],
        "write to those": [
            lambda name=name: S3.put_object(Bucket=name, Key="roles", Body=b"x") for name in ("mlflow", "images")
        ],
        "copy from those": [lambda: S3.copy_object(**mine, CopySource=f"mlflow/{weights}")],
        "set a bucket policy": [
            lambda: S3.put_bucket_policy(
                Bucket="datasets", Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]})
            )
        ],
        "publish a bucket as a web site": [lambda: S3.put_bucket_website(Bucket="datasets", WebsiteConfiguration=site)],
        "create a bucket": [lambda: S3.create_bucket(Bucket=new_name())],
        # With the right to do so, the answer would be that it is not empty.
        "delete a bucket": [lambda: S3.delete_bucket(Bucket="datasets")],
        "pull images": [lambda: http("GET", REGISTRY + theirs["image"])],
        "push and delete images": [lambda: http("DELETE", REGISTRY + push())],
    }


def outcome(attempt):
    try:
        with suppress(RefusedError):
            attempt()
            return "yes"
    except ClientError as error:
        # Garage has no bucket policies.
        is_missing = error.operation_name == "PutBucketPolicy" and error.response["Error"]["Code"] == "NotImplemented"
        return "no" if is_missing or error.response["ResponseMetadata"]["HTTPStatusCode"] == 403 else str(error)
    except OSError as error:
        return str(error)
    return "no"


def rights(domain, theirs):
    """Each attempt is made three times, so that several replicas answer."""
    found = actions(domain, json.loads(theirs))
    return {name: " | ".join(sorted({outcome(one) for one in found[name] * 3})) for name in found}


if __name__ == "__main__":
    json.dump(globals()[sys.argv[1]](*sys.argv[2:]), sys.stdout)
