"""Signs requests to an S3 store, and lists and reads a bucket.

The images have no S3 client, and another container would delay the start of a run by seconds.
"""

from __future__ import annotations

import base64
import errno
import hashlib
import hmac
import io
import re
import shutil
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import BinaryIO, NamedTuple
from urllib.parse import quote, unquote, unquote_plus, urlencode, urlsplit
from urllib.request import getproxies, proxy_bypass
from xml.etree import ElementTree

from .web import RequestError, repeated

_NO_BODY = hashlib.sha256().hexdigest()


class Entry(NamedTuple):
    key: str
    etag: str
    size: int


def signed(
    login: Mapping[str, str], host: str, path: str, query: str, *, method: str = "GET", content_type: str = ""
) -> dict[str, str]:
    """Returns the headers of a request without a body, with AWS Signature Version 4. `login` has AWS's variables."""
    moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{moment[:8]}/{_region(login)}/s3/aws4_request"
    headers = {"host": host, "x-amz-content-sha256": _NO_BODY, "x-amz-date": moment}
    if content_type:
        headers["content-type"] = content_type
    if token := login.get("AWS_SESSION_TOKEN"):
        headers["x-amz-security-token"] = token
    headers = dict(sorted(headers.items()))
    names = ";".join(headers)
    request = "\n".join((method, path, query, *map(":".join, headers.items()), "", names, _NO_BODY))
    text = "\n".join(("AWS4-HMAC-SHA256", moment, scope, hashlib.sha256(request.encode()).hexdigest()))
    key = f"AWS4{login['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in (*scope.split("/"), text):
        key = hmac.digest(key, part.encode(), "sha256")
    fields = f"Credential={login['AWS_ACCESS_KEY_ID']}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return headers | {"Authorization": f"AWS4-HMAC-SHA256 {fields}"}


def _region(login: Mapping[str, str]) -> str:
    return login.get("AWS_REGION") or login.get("AWS_DEFAULT_REGION") or "us-east-1"


class Bucket:
    """A bucket of the store that the AWS variables name. Each thread keeps a connection. Raises RequestError."""

    def __init__(self, name: str, variables: Mapping[str, str], retry_seconds: float) -> None:
        self._login, self._retry_seconds, self._own = dict(variables), retry_seconds, threading.local()
        endpoint = variables.get("AWS_ENDPOINT_URL") or f"https://s3.{_region(variables)}.amazonaws.com"
        self.url = f"{endpoint.rstrip('/')}/{name}"
        self._parts = urlsplit(self.url)

    def entries(self, prefix: str, page: int) -> Iterator[Entry]:
        query = {"encoding-type": "url", "list-type": "2", "max-keys": str(page), "prefix": prefix}
        while True:
            self._get("", urlencode(sorted(query.items()), quote_via=quote), {}, answer := io.BytesIO())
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
        self._get(f"/{quote(entry.key)}", "", {"If-Match": entry.etag}, into)
        if into.tell() != entry.size:
            raise RequestError(self.url, 412, f"{entry.key} has another size than in the listing")

    def _get(self, key: str, query: str, headers: dict[str, str], into: BinaryIO) -> None:
        path = self._parts.path + key

        def once() -> None:
            connection = self._connection()
            if into.tell():
                into.truncate(into.seek(0))
            has_key = self._login.get("AWS_SECRET_ACCESS_KEY") and self._login.get("AWS_ACCESS_KEY_ID")
            login = signed(self._login, self._parts.netloc, path, query) if has_key else {}
            try:
                connection.request("GET", f"{path}?{query}".rstrip("?"), headers=headers | login)
                if (answer := connection.getresponse()).status != 200:
                    said = re.search("<Message>([^<]*)", answer.read().decode(errors="replace"))
                    raise RequestError(self.url, answer.status, said[1] if said else f"HTTP {answer.status}")
                shutil.copyfileobj(answer, into, 2**20)
                if answer.length:
                    raise HTTPException("the download broke off")
            except (OSError, HTTPException) as error:
                connection.close()
                if getattr(error, "errno", None) == errno.ENOSPC:
                    raise
                raise RequestError(self.url, 0, str(error)) from None

        repeated(once, self._retry_seconds)

    def _connection(self) -> HTTPConnection:
        connection: HTTPConnection | None = getattr(self._own, "connection", None)
        if connection:
            return connection
        host = self._parts.netloc
        if self._parts.scheme == "https":
            proxy = urlsplit("" if proxy_bypass(host) else getproxies().get("https", ""))
            user, _, through = proxy.netloc.rpartition("@")
            trust = ssl.create_default_context(cafile=self._login.get("AWS_CA_BUNDLE"))
            connection = HTTPSConnection(through or host, timeout=40, context=trust)
            if through:
                login = {"Proxy-Authorization": f"Basic {base64.b64encode(unquote(user).encode()).decode()}"}
                connection.set_tunnel(host, headers=login if user else {})
        else:
            connection = HTTPConnection(host, timeout=40)
        self._own.connection = connection
        return connection
