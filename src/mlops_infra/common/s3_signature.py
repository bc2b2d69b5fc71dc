"""Signs requests to an S3 store."""

from __future__ import annotations

import hashlib
import hmac
import time
from collections.abc import Mapping


def signed(
    login: Mapping[str, str],
    host: str,
    path: str,
    query: str,
    *,
    method: str = "GET",
    more: Mapping[str, str] | None = None,
    body: bytes = b"",
) -> dict[str, str]:
    """Returns the headers of a request, with AWS Signature Version 4. `login` has AWS's variables."""
    digest = hashlib.sha256(body).hexdigest()
    moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{moment[:8]}/{region_of(login)}/s3/aws4_request"
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": moment, **(more or {})}
    if token := login.get("AWS_SESSION_TOKEN"):
        headers["x-amz-security-token"] = token
    headers = dict(sorted(headers.items()))
    names = ";".join(headers)
    request = "\n".join((method, path, query, *map(":".join, headers.items()), "", names, digest))
    text = "\n".join(("AWS4-HMAC-SHA256", moment, scope, hashlib.sha256(request.encode()).hexdigest()))
    key = f"AWS4{login['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in (*scope.split("/"), text):
        key = hmac.digest(key, part.encode(), "sha256")
    fields = f"Credential={login['AWS_ACCESS_KEY_ID']}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return headers | {"Authorization": f"AWS4-HMAC-SHA256 {fields}"}


def region_of(login: Mapping[str, str]) -> str:
    return login.get("AWS_REGION") or login.get("AWS_DEFAULT_REGION") or "us-east-1"
