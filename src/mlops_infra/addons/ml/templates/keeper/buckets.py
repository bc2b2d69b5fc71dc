"""Deletes the bucket of a former team. Garage's admin API deletes only empty ones, so this speaks S3."""

import hashlib
import hmac
import json
import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from urllib.parse import quote, unquote

from garage import Garage, working
from kube import Api, Object, address, request

S3_PORT = 8333


def s3(garage: Garage, method: str, path: str, query: str = "") -> str:
    """A request without a body, signed with the platform's key (AWS Signature Version 4)."""
    login = next(one for one in json.loads(os.environ["S3_KEYS"]) if one["buckets"] is None)
    host, moment, empty = address(garage.host, S3_PORT), f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}", hashlib.sha256()
    headers = {
        "content-type": "text/xml",
        "host": host,
        "x-amz-content-sha256": empty.hexdigest(),
        "x-amz-date": moment,
    }
    scope, names = f"{moment[:8]}/us-east-1/s3/aws4_request", ";".join(headers)
    asked = "\n".join((method, quote(path), query, *map(":".join, headers.items()), "", names, empty.hexdigest()))
    text = "\n".join(("AWS4-HMAC-SHA256", moment, scope, hashlib.sha256(asked.encode()).hexdigest()))
    key = f"AWS4{login['secret']}".encode()
    for part in (*scope.split("/"), text):
        key = hmac.digest(key, part.encode(), "sha256")
    fields = f"Credential={login['id']}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    headers["Authorization"] = f"AWS4-HMAC-SHA256 {fields}"
    return request(method, f"http://{host}{quote(path)}?{query}", None, headers, timeout=60).decode()


def delete(api: Api, settings: Object, name: str) -> None:
    if name in settings["own_buckets"] + settings["buckets"] + settings["teams"]:
        sys.exit(f"the bucket {name} is in use")
    for store in settings["garage"]:
        garage = working(api, store)
        if bucket := garage.buckets().get(name):
            garage("CleanupIncompleteUploads", {"bucketId": bucket["id"], "olderThanSecs": 0})
            delete_objects(garage, name)
            garage("DeleteBucket", id=bucket["id"])


def delete_objects(garage: Garage, bucket: str) -> None:
    """One request for each: the XML of a request for many cannot name every key."""
    after = ""
    with ThreadPoolExecutor(8) as pool:
        while listed := re.findall("<Key>([^<]+)", s3(garage, "GET", f"/{bucket}", f"encoding-type=url{after}")):
            list(pool.map(lambda key: s3(garage, "DELETE", f"/{bucket}/{unquote(key)}"), listed))
            after = f"&marker={quote(unquote(listed[-1]), safe='')}"
