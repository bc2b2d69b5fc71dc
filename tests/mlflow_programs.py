"""An object store in memory for the modules of MLflow's pods."""

import hashlib
import io
from datetime import UTC, datetime

from botocore.exceptions import ClientError

RUN = f"1/{'a' * 32}/artifacts"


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

    def put_object(self, **asked):
        """As a full Garage, which takes nothing that adds to its size."""
        assert len(asked["Body"]) <= len(self.objects[asked["Key"]])
        self.objects[asked["Key"]] = asked["Body"]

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
