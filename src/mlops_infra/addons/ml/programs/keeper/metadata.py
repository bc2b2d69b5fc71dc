"""Gives restored objects the metadata with which rclone could not upload them.

S3 clients sign a header as if each run of spaces were one space. Garage checks the signature against the header as it
is sent, so it refuses them a value that it takes from a form or a signed URL. Our own signature is what Garage expects.
"""

import json
import re
import sys
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from functools import partial
from urllib.parse import quote

from mlops_infra.addons.ml.programs.keeper.buckets import s3
from mlops_infra.addons.ml.programs.keeper.garage import Garage, working
from mlops_infra.common.json_types import Json
from mlops_infra.core.left_out import original_key
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError

HEADERS = ("cache-control", "content-disposition", "content-encoding", "content-language", "content-type")
ADDED_BY_RCLONE = ("btime", "tier")


def restore(api: Api, settings: Json) -> None:
    """Reads lines of the dump's metadata, each with its bucket in front. Prints as JSON what cannot be written."""
    lines = sys.stdin.buffer.readlines()
    garage = working(api, settings["store"]) if lines and settings["store"] in settings["garage"] else None
    for line in lines:
        listed, _, saved = line.decode().partition("\t")
        path = original_key(listed.partition("\x1f")[0])
        headers = headers_of(json.loads(saved))
        if garage:
            headers = write_accepted(partial(replace_headers, garage, f"/{path}"), headers)
        if headers:
            print(json.dumps({"object": path, "headers": headers}))


def headers_of(metadata: dict[str, str]) -> dict[str, str]:
    """Returns the headers that rclone has read as this metadata."""
    headers = {}
    for name, value in metadata.items():
        if name in HEADERS:
            headers[name] = value
        elif name == "mtime":
            headers["x-amz-meta-mtime"] = seconds_of(value)
        elif name not in ADDED_BY_RCLONE:
            headers[f"x-amz-meta-{name}"] = value
    return headers


def seconds_of(moment: str) -> str:
    """Returns a time of RFC 3339 as seconds since 1970, with its nanoseconds, which `datetime` would drop."""
    fraction = "".join(re.findall(r"\.\d+", moment))
    whole = datetime.strptime(moment.replace(fraction, ""), "%Y-%m-%dT%H:%M:%S%z")
    return f"{int(whole.timestamp()) + Decimal(f'0{fraction}'):f}"


def write_accepted(write: Callable[[dict[str, str]], bool], headers: dict[str, str]) -> dict[str, str]:
    """Writes as many of the headers as the store accepts, and returns the others."""
    if write(headers):
        return {}
    accepted: dict[str, str] = {}
    refused = {}
    for name, value in headers.items():
        if write({**accepted, name: value}):
            accepted[name] = value
        else:
            refused[name] = value
    return refused


def replace_headers(garage: Garage, path: str, headers: dict[str, str]) -> bool:
    """Copies an object onto itself, which moves none of its data. Returns whether the store accepts the headers."""
    copy = {"x-amz-copy-source": quote(path), "x-amz-metadata-directive": "REPLACE"}
    try:
        s3(garage, "PUT", path, headers=headers | copy)
    except RequestError as error:
        if error.is_refusal:
            return False
        raise
    return True
