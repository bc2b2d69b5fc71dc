"""MLflow's folder in the object store. Paths are those of the artifact proxy, with `workspaces/TEAM/` for a team."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from typing import Any, NamedTuple
from urllib.parse import urlparse

from botocore.exceptions import ClientError

_CHUNK, _BATCH = 2**20, 1000


class Object(NamedTuple):
    path: str
    size: int
    etag: str
    modified: float


class Bucket:
    """MLflow's folder in a bucket. All methods raise if the store fails. `client` returns a client of boto3."""

    def __init__(self, destination: str, client: Callable[[], Any]) -> None:
        place = urlparse(destination)
        self.name, self.client = place.netloc, client
        self.prefix = f"{place.path.strip('/')}/".lstrip("/")

    def files(self, folder: str) -> Iterator[Object]:
        """Yields the objects directly in a folder."""
        return self._objects(f"{folder}/", Delimiter="/")

    def starting_with(self, start: str) -> Iterator[Object]:
        """Yields the objects at any depth whose paths begin with this text."""
        return self._objects(start)

    def folders(self, start: str) -> Iterator[str]:
        """Yields the names of the folders in `start`, which is empty or ends with a slash."""
        for page in self._pages(start, Delimiter="/"):
            for folder in page.get("CommonPrefixes", ()):
                yield folder["Prefix"][len(self.prefix + start) : -1]

    def has(self, path: str) -> bool:
        try:
            self.client().head_object(Bucket=self.name, Key=self.prefix + path)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 404:
                raise
            return False
        return True

    def read(self, path: str, most: int) -> bytes:
        """Returns the content of an object, cut off after so many bytes."""
        answer = self.client().get_object(Bucket=self.name, Key=self.prefix + path)
        return b"".join(_chunks(answer["Body"], min(most, answer["ContentLength"]), path))

    def stream(self, path: str, start: int, size: int) -> Iterator[bytes]:
        """Yields exactly these bytes of an object, or raises."""
        end = start + size - 1
        answer = self.client().get_object(Bucket=self.name, Key=self.prefix + path, Range=f"bytes={start}-{end}")
        if answer["ContentLength"] != size:
            answer["Body"].close()
            raise OSError(f"{path} does not have the bytes {start} to {end}")
        yield from _chunks(answer["Body"], size, path)

    def write(self, path: str, content: bytes) -> None:
        self.client().put_object(Bucket=self.name, Key=self.prefix + path, Body=content)

    def delete(self, paths: Sequence[str]) -> None:
        for first in range(0, len(paths), _BATCH):
            keys = [{"Key": self.prefix + path} for path in paths[first : first + _BATCH]]
            answer = self.client().delete_objects(Bucket=self.name, Delete={"Objects": keys})
            if failed := [error for error in answer.get("Errors", ()) if error["Code"] != "NoSuchKey"]:
                raise OSError(f"{failed[0]['Key']} cannot be deleted: {failed[0]['Message']}")

    def _objects(self, start: str, **options: str) -> Iterator[Object]:
        for page in self._pages(start, **options):
            for item in page.get("Contents", ()):
                yield Object(
                    item["Key"][len(self.prefix) :], item["Size"], item["ETag"], item["LastModified"].timestamp()
                )

    def _pages(self, start: str, **options: str) -> Iterator[dict[str, Any]]:
        pages = self.client().get_paginator("list_objects_v2")
        yield from pages.paginate(Bucket=self.name, Prefix=self.prefix + start, **options)


def _chunks(body: Any, size: int, path: str) -> Iterator[bytes]:
    with closing(body):
        while size:
            if not (chunk := body.read(min(size, _CHUNK))):
                raise OSError(f"the object store broke off {path}")
            size -= len(chunk)
            yield chunk
