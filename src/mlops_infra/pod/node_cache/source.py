"""The objects that an address of `--data` names."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping

from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.s3 import Bucket, Entry
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.folders import is_folder


class Source:
    """A bucket, a folder in it, or one object."""

    def __init__(self, url: str, variables: Mapping[str, str], retry_seconds: float) -> None:
        name, _, self._path = url.removeprefix("s3://").partition("/")
        self.url, self.bucket = url, Bucket(name, variables, retry_seconds)

    def files(self, page: int = 1000) -> Iterator[tuple[str, Entry]]:
        """Yields each object with its path in the folder. Raises RunError if there is none, or the store refuses."""
        prefix, entry = self._path and f"{self._path}/", None
        try:
            for entry in self.bucket.entries(prefix, page):
                yield entry.key[len(prefix) :], entry
            if entry is None:
                entry = next(self.bucket.entries(self._path, page=1), None)
                if entry is None or entry.key != self._path:
                    raise RunError(f"{self.url} has no objects.", f"To fill it: aws s3 sync FOLDER {self.url}")
                yield entry.key.rpartition("/")[2], entry
        except RequestError as error:
            if not 0 < error.status < 500:
                raise
            remedy = "Correct the name. `aws s3 ls` lists the buckets that your key can access."
            raise RunError(f"{self.url} cannot be read: {error.message}", remedy) from None


def digest_of_data(url: str, variables: Mapping[str, str]) -> str:
    """Returns a digest that changes when an object behind this address is added, removed, renamed or changed.

    Raises RunError as `Source.files` does, and RequestError while the store is away.
    """
    if is_folder(url):
        return ""  # Replicas read it as it is, so its files are no part of a version.
    files = Source(url, variables, retry_seconds=60).files()
    # Stores differ in the order of their listings.
    listed = sorted((path, entry.etag, entry.size) for path, entry in files)
    return hashlib.sha256(json.dumps(listed).encode()).hexdigest()
