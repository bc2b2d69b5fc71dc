"""Deletes the bucket of a former team. Garage's admin API deletes only empty ones, so this speaks S3."""

import json
import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote, unquote

from mlops_infra.addons.ml.programs.keeper.garage import Garage, working
from mlops_infra.common.json_types import Json
from mlops_infra.common.s3_signature import signed
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import address, request

S3_PORT = 8333


def s3(garage: Garage, method: str, path: str, query: str = "", headers: dict[str, str] | None = None) -> str:
    """Sends a request without a body, signed with the platform's key, and returns the answer."""
    key = next(key for key in json.loads(os.environ["S3_KEYS"]) if key["buckets"] is None)
    login = {"AWS_ACCESS_KEY_ID": key["id"], "AWS_SECRET_ACCESS_KEY": key["secret"]}
    host = address(garage.host, S3_PORT)
    # `request` always sends a content type, and Garage wants it signed.
    own = {"content-type": "application/octet-stream", **(headers or {})}
    all_headers = signed(login, host, quote(path), query, method=method, more=own)
    # Garage reads headers as UTF-8, and urllib writes them as Latin-1.
    sent = {name: value.encode().decode("latin-1") for name, value in all_headers.items()}
    return request(method, f"http://{host}{quote(path)}?{query}", None, sent, timeout=60).decode()


def delete(api: Api, settings: Json, name: str) -> None:
    if name in settings["own_buckets"] + settings["buckets"] + settings["teams"]:
        sys.exit(f"the bucket {name} is in use")
    for store in settings["garage"]:
        garage = working(api, store)
        if bucket := garage.buckets().get(name):
            garage("CleanupIncompleteUploads", {"bucketId": bucket["id"], "olderThanSecs": 0})
            delete_objects(garage, name)
            garage("DeleteBucket", id=bucket["id"])


def delete_objects(garage: Garage, bucket: str) -> None:
    """Deletes each object with a request of its own: the XML of a request for many cannot name every key."""
    after = ""
    with ThreadPoolExecutor(8) as pool:
        while listed := re.findall("<Key>([^<]+)", s3(garage, "GET", f"/{bucket}", f"encoding-type=url{after}")):
            list(pool.map(lambda key: s3(garage, "DELETE", f"/{bucket}/{unquote(key)}"), listed))
            after = f"&marker={quote(unquote(listed[-1]), safe='')}"
