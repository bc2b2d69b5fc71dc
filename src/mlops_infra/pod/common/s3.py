"""Lists, reads and writes a bucket.

The images have no S3 client, and another container would delay the start of a run by seconds.
"""

from __future__ import annotations

import errno
import io
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import BinaryIO, NamedTuple
from urllib.parse import quote, unquote_plus, urlencode, urlsplit
from xml.etree import ElementTree

from mlops_infra.common.s3_signature import region_of, signed
from mlops_infra.common.tls import client_context
from mlops_infra.pod.common.connections import Connections, StatusError
from mlops_infra.pod.common.web import RequestError, repeated


class Entry(NamedTuple):
    key: str
    etag: str
    size: int


class Bucket:
    """A bucket of the store that the AWS variables name. Raises RequestError."""

    def __init__(self, name: str, variables: Mapping[str, str], retry_seconds: float) -> None:
        self._login = dict(variables)
        self._retry_seconds = retry_seconds
        endpoint = variables.get("AWS_ENDPOINT_URL") or f"https://s3.{region_of(variables)}.amazonaws.com"
        self.url = f"{endpoint.rstrip('/')}/{name}"
        self._parts = urlsplit(self.url)

    @cached_property
    def _connections(self) -> Connections:
        if self._parts.scheme != "https":
            return Connections(None, uses_proxy=False, follows_redirects=False)
        trust = client_context(self._login.get("AWS_CA_BUNDLE"))
        return Connections(trust, uses_proxy=True, follows_redirects=False)

    def entries(self, prefix: str, page: int) -> Iterator[Entry]:
        query = {"encoding-type": "url", "list-type": "2", "max-keys": str(page), "prefix": prefix}
        while True:
            self._send("GET", "", query, into=(answer := io.BytesIO()))
            try:
                root = ElementTree.fromstring(re.sub(rb' xmlns="[^"]*"', b"", answer.getvalue(), count=1))  # noqa: S314
            except ElementTree.ParseError:
                raise RequestError(self.url, 0, "that is not the answer of an S3 store") from None
            decoded = unquote_plus if root.findtext("EncodingType") == "url" else str
            for listed in root.iter("Contents"):
                yield Entry(
                    decoded(listed.findtext("Key", "")), listed.findtext("ETag", ""), int(listed.findtext("Size", ""))
                )
            if root.findtext("IsTruncated") != "true":
                return
            query["continuation-token"] = root.findtext("NextContinuationToken", "")

    def read(self, entry: Entry, into: BinaryIO) -> None:
        """Writes the object into a file. The status of the error is 404 or 412 if it is no longer the listed one."""
        self._get(entry, {}, entry.size, into)

    def read_part(self, entry: Entry, start: int, size: int) -> bytes:
        """Returns so many bytes of an object. Its errors are those of `read`."""
        part = io.BytesIO()
        self._get(entry, {"Range": f"bytes={start}-{start + size - 1}"}, size, part)
        return part.getvalue()

    def _get(self, entry: Entry, headers: dict[str, str], size: int, into: BinaryIO) -> None:
        self._send("GET", entry.key, {}, headers={"If-Match": entry.etag, **headers}, into=into)
        if into.tell() != size:
            raise RequestError(self.url, 412, f"{entry.key} has a different size than in the listing")

    def write(self, key: str, parts: Iterable[bytes]) -> None:
        """Stores an object from parts of at least 5 MiB, but for the last. If `parts` raises, there is no object."""
        self._send("POST", key, {"uploads": ""}, into=(answer := io.BytesIO()))
        if not (found := re.search(rb"<UploadId>([^<]+)", answer.getvalue())):
            raise RequestError(self.url, 0, "that is not the answer of an S3 store")
        upload, listed = {"uploadId": found[1].decode()}, []
        try:
            for number, part in enumerate(parts, 1):
                etag = self._send("PUT", key, {"partNumber": str(number), **upload}, body=part)
                listed.append(f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
            whole = f"<CompleteMultipartUpload>{''.join(listed)}</CompleteMultipartUpload>"
            self._send("POST", key, upload, body=whole.encode(), into=(answer := io.BytesIO()))
            if b"<Error>" in answer.getvalue():
                raise RequestError(self.url, 500, f"{key} could not be completed")
        except BaseException:
            with suppress(RequestError):
                self._send("DELETE", key, upload)
            raise

    def touch(self, key: str) -> None:
        """Stores an empty object."""
        self._send("PUT", key, {})

    def delete(self, key: str) -> None:
        """Deletes an object, if it exists."""
        self._send("DELETE", key, {})

    def _send(
        self,
        method: str,
        key: str,
        fields: Mapping[str, str],
        *,
        headers: Mapping[str, str] | None = None,
        body: bytes = b"",
        into: BinaryIO | None = None,
    ) -> str:
        """Writes the answer `into` a file, and returns its ETag."""
        path = f"{self._parts.path}/{quote(key)}" if key else self._parts.path
        query, target = urlencode(sorted(fields.items()), quote_via=quote), into or io.BytesIO()

        def once() -> str:
            if target.tell():
                target.truncate(target.seek(0))
            has_key = self._login.get("AWS_SECRET_ACCESS_KEY") and self._login.get("AWS_ACCESS_KEY_ID")
            login = signed(self._login, self._parts.netloc, path, query, method=method, body=body) if has_key else {}
            url = f"{self._parts.scheme}://{self._parts.netloc}{path}?{query}".rstrip("?")
            try:
                with self._connections.open(method, url, body or None, {**(headers or {}), **login}, 40) as answer:
                    shutil.copyfileobj(answer, target, 2**20)
            except StatusError as error:
                said = re.search("<Message>([^<]*)", error.body.decode(errors="replace"))
                raise RequestError(self.url, error.code, said[1] if said else f"HTTP {error.code}") from None
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    raise
                raise RequestError(self.url, 0, str(error)) from None
            return answer.headers.get("ETag", "")

        return repeated(once, self._retry_seconds)
