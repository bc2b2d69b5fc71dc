"""The modules of MLflow's pods that need no MLflow, and an object store in memory for them."""

import hashlib
import importlib
import io
import sys
from contextlib import contextmanager
from datetime import UTC, datetime
from types import SimpleNamespace

from botocore.exceptions import ClientError

from mlops_infra.addons.ml.tracking import server_programs

RUN = f"1/{'a' * 32}/artifacts"


@contextmanager
def imported(folder, *names):
    """Imports these modules from a folder that has the files of the ConfigMap."""
    for name, text in server_programs().items():
        (folder / name).write_text(text)
    sys.path.insert(0, str(folder))
    try:
        yield SimpleNamespace(**{name: importlib.import_module(name) for name in ("bucket", *names)})
    finally:
        sys.path.remove(str(folder))
        for name in server_programs():
            sys.modules.pop(name.removesuffix(".py"), None)


class MemoryS3:
    """The calls of boto3 that `Bucket` makes. All objects are from 1970, unless `times` has another time."""

    def __init__(self):
        self.objects, self.times, self.reads, self.failing = {}, {}, [], set()

    def get_paginator(self, _):
        return self

    def paginate(self, **asked):
        start, files, folders = asked["Prefix"], [], set()
        self._check(start)
        for key, content in sorted(self.objects.items()):
            if not key.startswith(start):
                continue
            name, slash, _ = key[len(start) :].partition("/")
            if slash and "Delimiter" in asked:
                folders.add(f"{start}{name}/")
            else:
                etag, time = hashlib.md5(content).hexdigest(), datetime.fromtimestamp(self.times.get(key, 0), UTC)
                files.append({"Key": key, "Size": len(content), "ETag": etag, "LastModified": time})
        return [{"Contents": files, "CommonPrefixes": [{"Prefix": folder} for folder in sorted(folders)]}]

    def head_object(self, **asked):
        self._content(asked["Key"])

    def get_object(self, **asked):
        content = self._content(asked["Key"])
        self.reads.append(asked["Key"])
        if "Range" in asked:
            first, last = map(int, asked["Range"].removeprefix("bytes=").split("-"))
            content = content[first : last + 1]
        return {"Body": io.BytesIO(content), "ContentLength": len(content)}

    def delete_objects(self, **asked):
        for item in asked["Delete"]["Objects"]:
            del self.objects[item["Key"]]
        return {}

    def _content(self, key):
        self._check(key)
        if key not in self.objects:
            raise ClientError({"ResponseMetadata": {"HTTPStatusCode": 404}}, "GetObject")
        return self.objects[key]

    def _check(self, key):
        if key in self.failing:
            raise ClientError({"ResponseMetadata": {"HTTPStatusCode": 503}}, "GetObject")
