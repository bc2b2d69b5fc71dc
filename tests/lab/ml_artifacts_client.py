"""MLflow's own client with the variables of a grant: `ml_artifacts_client.py FUNCTION ARGUMENT…` prints JSON."""

import hashlib
import json
import os
import random
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import quote, urlsplit

import mlflow
import requests

from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, PACK_SIZE, Entry, Piece, Snapshot

E = os.environ
FILES = "/api/2.0/mlflow-artifacts/artifacts"
LARGE = random.Random(0).randbytes(2 * PACK_SIZE + 5)
PART = {"part_number": 1, "etag": "0"}
CONTENTS = {
    "model/MLmodel": b"flavors: {}\n",
    "model/weights": LARGE,
    "50%.txt": b"half",
    "empty": b"",
    "clash": b"view",
}


def request(method, path, body=None, headers=None):
    return requests.request(
        method,
        E["MLFLOW_TRACKING_URI"] + path,
        data=body,
        headers=headers,
        auth=(E["MLFLOW_TRACKING_USERNAME"], E["MLFLOW_TRACKING_PASSWORD"]),
        verify=E.get("MLFLOW_TRACKING_SERVER_CERT_PATH", True),
        timeout=120,
    )


def put(path, content):
    content = content.encode() if isinstance(content, str) else content
    request("PUT", f"{FILES}/{quote(path)}", content).raise_for_status()


def digest(content):
    return hashlib.sha256(content).hexdigest()


def new_experiment():
    return mlflow.create_experiment(f"artifacts-{os.urandom(4).hex()}")


def new_run(experiment):
    """The run's id, and the path of its artifacts."""
    info = mlflow.MlflowClient().create_run(experiment).info
    return info.run_id, urlsplit(info.artifact_uri).path.strip("/")


def logged(run, *paths):
    """Logs a text under each path, and returns the errors by path."""
    errors = {}
    for path in paths:
        try:
            mlflow.MlflowClient().log_text(run, "text", path)
        except requests.HTTPError as error:
            errors[path] = str(error)
    return errors


def set_tag(run, key, value):
    mlflow.MlflowClient().set_tag(run, key, value)


def delete_run(run):
    mlflow.delete_run(run)


def stored_code(experiment):
    """A run with code, and the paths of its list and its pack."""
    (run, _), pack = new_run(experiment), os.urandom(100)
    content = Snapshot({"a": Entry(FILE, 0o644, 0, (Piece(digest(pack), 0, 100),))}, {digest(pack): 100}).to_bytes()
    paths = [f"{experiment}/code/{digest(content)}.json.gz", f"{experiment}/code/{digest(pack)}"]
    put(paths[1], pack)
    put(paths[0], content)
    set_tag(run, "mlops.code", paths[0])
    return run, paths


def saved_run(experiment):
    """A run with CONTENTS and some links in a snapshot, an earlier snapshot, and real objects beside them."""
    run, artifacts = new_run(experiment)
    whole = b"".join(CONTENTS.values())
    packs = [whole[start : start + PACK_SIZE] for start in range(0, len(whole), PACK_SIZE)]
    entries, position = {"outputs/nothing": Entry(FOLDER, 0o755, 0)}, 0
    for name, content in CONTENTS.items():
        pieces, end = [], position + len(content)
        while position < end:
            number, start = divmod(position, PACK_SIZE)
            pieces.append(Piece(digest(packs[number]), start, min(end - position, PACK_SIZE - start)))
            position += pieces[-1].size
        entries[f"outputs/{name}"] = Entry(FILE, 0o644, 0, tuple(pieces))
    for name, target in {"best": "model", "model/up": "..", "passwords": "/etc/passwd"}.items():
        entries[f"outputs/{name}"] = Entry(LINK, 0o777, 0, target=target)
    for pack in packs:
        put(f"{artifacts}/snapshots/packs-0/{digest(pack)}", pack)
    earlier = Snapshot({"outputs/earlier": Entry(FILE, 0o644, 0)}, outputs="outputs")
    last = Snapshot(entries, {digest(pack): len(pack) for pack in packs}, outputs="outputs")
    put(f"{artifacts}/mlops.json", "{}")
    put(f"{artifacts}/snapshots/0-9.json.gz", earlier.to_bytes())
    put(f"{artifacts}/snapshots/0-10.json.gz", last.to_bytes())
    return run, artifacts


def listed(run, path=None):
    return {info.path: info.file_size for info in mlflow.artifacts.list_artifacts(run_id=run, artifact_path=path)}


def downloaded(uri, *settings):
    """The digest of each file, and None for each folder. `settings`: variables of the client that are switched on."""
    E.update(dict.fromkeys(settings, "true"))
    with TemporaryDirectory() as folder:
        top = Path(mlflow.artifacts.download_artifacts(uri, dst_path=folder))
        paths = [top] if top.is_file() else top.rglob("*")
        return {str(path.relative_to(top)): digest(path.read_bytes()) if path.is_file() else None for path in paths}


def registered(run):
    """The URI of a new model whose source is in the view."""
    client, name = mlflow.MlflowClient(), f"model-{run}"
    client.create_registered_model(name)
    return f"models:/{name}/{client.create_model_version(name, f'runs:/{run}/outputs/model', run).version}"


def answers(*requests_):
    """For each `METHOD PATH [RANGE]`: the status, and the digest of the content or the text of the error."""
    found = []
    for method, path, *part in map(str.split, requests_):
        body = (
            json.dumps({"path": "name", "num_parts": 1, "upload_id": "0", "parts": [PART]})
            if method in ("PUT", "POST")
            else None
        )
        headers = {"Content-Type": "application/json" if body else None, "Range": part[0] if part else None}
        try:
            answer = request(method, path, body, headers)
            found.append([answer.status_code, digest(answer.content) if answer.ok else answer.text])
        except requests.exceptions.ChunkedEncodingError:
            found.append([0, "broken off"])
    return found


if __name__ == "__main__":
    json.dump(globals()[sys.argv[1]](*sys.argv[2:]), sys.stdout)
