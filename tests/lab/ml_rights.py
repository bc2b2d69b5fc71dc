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
import time
import urllib.error
import urllib.request
from contextlib import suppress
from functools import partial

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

E = os.environ
MLFLOW = E["MLFLOW_TRACKING_URI"]
REGISTRY = E.get("REGISTRY_URL") or MLFLOW.replace("mlflow.", "registry.")
TRUST = ssl.create_default_context(cafile=E.get("AWS_CA_BUNDLE"))
S3 = boto3.client("s3", config=Config(signature_version="s3v4" if "AWS_ACCESS_KEY_ID" in E else UNSIGNED))
TEAM = E.get("MLFLOW_WORKSPACE", "")
HOME = TEAM or "apps"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
KUBECTL_REFUSALS = ("forbidden", "Forbidden", "You must be logged in", "Unauthorized")


class RefusedError(Exception):
    """The server has understood the request, and does not allow it."""


def new_name():
    return f"roles-{os.urandom(4).hex()}"


def kubectl(*words, text=None):
    done = subprocess.run(["kubectl", *words], input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        raise (RefusedError if any(word in done.stderr for word in KUBECTL_REFUSALS) else OSError)(done.stderr)
    return done.stdout


def create(*words, namespace="apps"):
    kubectl("-n", namespace, *words, "--dry-run=server")


def ingress(host, *options, namespace=HOME):
    create("create", "ingress", "roles", f"--rule={host}/api*=none:80", *options, namespace=namespace)


def http(method, url, body=None, kind="application/json", workspace=""):
    headers = {"Content-Type": kind, "Accept": f"{MANIFEST}, */*"}
    headers |= {"X-MLFLOW-WORKSPACE": workspace} if workspace else {}
    if user := E.get("MLFLOW_TRACKING_USERNAME"):
        login = base64.b64encode(f"{user}:{E['MLFLOW_TRACKING_PASSWORD']}".encode()).decode()
        headers["Authorization"] = f"Basic {login}"
    request = urllib.request.Request(url, body, headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60, context=TRUST) as answer:
            return answer.headers, answer.read()
    except urllib.error.HTTPError as error:
        text = error.read().decode()
        # What is in another workspace does not exist. The column of its owner shows that it is there.
        is_hidden = "RESOURCE_DOES_NOT_EXIST" in text
        is_refusal = error.code in (401, 403) or "Invalid model version source" in text or is_hidden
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


def push(name):
    """Pushes an image without layers, and returns the path of its manifest."""
    config = json.dumps({"os": "linux", "architecture": "amd64", "author": new_name()}).encode()
    digest = f"sha256:{hashlib.sha256(config).hexdigest()}"
    place = http("POST", f"{REGISTRY}/v2/{name}/blobs/uploads/", b"")[0]["Location"]
    http("PUT", f"{REGISTRY}{place}&digest={digest}", config, "application/octet-stream")
    described = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest, "size": len(config)}
    manifest = json.dumps({"schemaVersion": 2, "mediaType": MANIFEST, "config": described, "layers": []}).encode()
    stored = http("PUT", f"{REGISTRY}/v2/{name}/manifests/{new_name()}", manifest, MANIFEST)[0]
    return f"/v2/{name}/manifests/{stored['Docker-Content-Digest']}"


def prepare():
    data = experiment_with_run()
    S3.put_object(Bucket=TEAM or "datasets", Key="roles/theirs", Body=b"theirs")
    source = f"mlflow-artifacts:/{TEAM and f'workspaces/{TEAM}/'}{data['folder']}"
    return data | {"model": register(source, run_id=data["run"]), "image": push(f"{TEAM}/roles".lstrip("/"))}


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
        "list the nodes": [lambda: kubectl("get", "nodes")],
        "read the pods and Jobs of the operators' namespaces": [lambda: kubectl("-n", "apps", "get", "pods,jobs")],
        "deploy in the operators' namespaces": [lambda: create(*deployment)],
        "read Secrets there": [lambda: kubectl("-n", "apps", "get", "secrets")],
        "start a privileged pod": [lambda: create("run", "roles", "--image=none", "--privileged", namespace=HOME)],
        "deploy in the platform's namespaces": [lambda: create(*deployment, namespace="mlops-ml")],
        "read the Secrets of the ML services": [lambda: kubectl("-n", "mlops-ml", "get", "secrets")],
        "claim a free host name": [lambda: ingress(f"roles.{domain}")],
        "claim a host name of the platform": [
            lambda name=name: ingress(f"{name}.{domain}") for name in ("mlflow", "registry", "s3")
        ],
        "claim one by a wildcard or an alias": [
            lambda: ingress(f"*.{domain}"),
            lambda: ingress(f"roles.{domain}", alias),
        ],
        "read the runs and artifacts of others": [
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
        "pull common images": [lambda: http("GET", REGISTRY + theirs["image"])],
        "push and delete common images": [lambda: http("DELETE", REGISTRY + push("roles"))],
    }


def shown(word, method, url, fields=None, **options):
    """A search refuses by leaving things out."""
    if word not in http(method, url, fields and json.dumps(fields).encode(), **options)[1].decode():
        raise RefusedError


def claim_volume(volume):
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": ""}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": (name := new_name())}}
    claim["spec"] = spec | {"volumeName": volume}
    kubectl("-n", HOME, "create", "--validate=false", "-f-", text=json.dumps(claim))
    try:
        for _ in range(60):
            if "already bound" in kubectl("-n", HOME, "get", "events", f"--field-selector=involvedObject.name={name}"):
                raise RefusedError
            time.sleep(0.5)
    finally:
        kubectl("-n", HOME, "delete", "pvc", name, "--wait=false")


def store(bucket, size):
    """First one byte: a refusal may close the connection while a large upload still sends."""
    for one in (1, size):
        S3.put_object(Bucket=bucket, Key="roles/mine", Body=bytes(one))
        S3.delete_object(Bucket=bucket, Key="roles/mine")


def team_actions(domain, team, theirs):
    """The rows about one team. Requests to MLflow are made with and without the name of its workspace."""
    run, model, experiment, api = theirs["run"], theirs["model"], theirs["experiment"], f"{MLFLOW}/ajax-api/2.0/mlflow"
    folders = (theirs["folder"], f"workspaces/{team}/{theirs['folder']}")
    query = {"query": f'{{mlflowGetRun(input: {{runId: "{run}"}}) {{run {{info {{artifactUri}}}}}}}}'}

    def both(function, *requests):
        return [partial(function, *one, workspace=name) for one in requests for name in ("", team)]

    found = {
        "read the pods and Jobs": [lambda kind=kind: kubectl("-n", team, "get", kind) for kind in ("pods", "jobs")],
        "read the logs": [lambda: kubectl("-n", team, "logs", "roles")],
        "read the Secrets": [lambda: kubectl("-n", team, "get", "secrets")],
        "deploy in the namespace": [lambda: create("create", "deployment", "roles", "--image=none", namespace=team)],
        "claim the host names": [partial(ingress, f"{name}.{domain}") for name in (team, f"roles-{team}")],
        "read the runs": both(
            shown,
            (run, "GET", f"{api}/runs/get?run_id={run}"),
            (run, "POST", f"{api}/runs/search", {"experiment_ids": [experiment]}),
            (folders[0], "POST", f"{MLFLOW}/graphql", query),
        ),
        "read the artifacts": both(
            partial(shown, "weights", "GET"),
            *([artifact(f"{one}/weights")] for one in folders),
            *([f"{artifact('')[:-1]}?path={one}"] for one in folders),
            [f"{MLFLOW}/get-artifact?run_id={run}&path=weights"],
        ),
        "write and delete the artifacts": both(
            http, *((method, artifact(f"{one}/more"), b"{}") for one in folders for method in ("PUT", "DELETE"))
        ),
        "read the models": both(
            shown,
            (model, "GET", f"{api}/registered-models/search?max_results=1000"),
            ("weights", "GET", f"{MLFLOW}/model-versions/get-artifact?name={model}&version=1&path=weights"),
        ),
        "register a model from the files": [
            partial(register, source, run_id=run) for source in (f"runs:/{run}/a", f"mlflow-artifacts:/{folders[1]}")
        ],
        "read the bucket": [lambda: S3.get_object(Bucket=team, Key="roles/theirs")["Body"].read(100)],
        "write to the bucket": [lambda: store(team, 1)],
        "pull the images": [lambda: http("GET", REGISTRY + theirs["image"])],
        "push and delete the images": [lambda: http("DELETE", REGISTRY + push(f"{team}/roles"))],
        "run the images": [lambda: create("run", "image", f"--image=registry.{domain}/{team}/roles", namespace=HOME)],
    }
    if team == "speech":
        found["exceed the quota"] = [lambda: store(team, 51 * 2**20)]
    else:
        found["claim the cache volume"] = [lambda: claim_volume(f"mlops-cache-{team}")]
    return {f"{action} of `{team}`": attempts for action, attempts in found.items()}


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
    for team, data in json.loads(theirs).get("teams", {}).items():
        found |= team_actions(domain, team, data)
    return {name: " | ".join(sorted({outcome(one) for one in found[name] * 3})) for name in found}


if __name__ == "__main__":
    json.dump(globals()[sys.argv[1]](*sys.argv[2:]), sys.stdout)
